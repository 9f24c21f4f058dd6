// The service that `meshd dev` deploys, so that there is something to try at once.

import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'

/** The demo service's published port. */
export const demoPort = 8080
const name = 'demo'

/**
 * Creates the demo service unless it exists. It runs the built-in whoami server, which learns each
 * client's address through the PROXY protocol.
 */
export async function createDemo(client: MeshClient, replicas: number): Promise<void> {
  const existing = await client.services({ name: [name] })
  if (existing.length > 0) return
  await client.call('POST /services/create', {
    body: {
      Name: name,
      Labels: { [`mesh.ingress.${demoPort}.proxy-protocol`]: 'v2' },
      TaskTemplate: { ContainerSpec: { Image: 'meshd/whoami' } },
      Mode: { Replicated: { Replicas: replicas } },
      EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: demoPort }] },
    },
  })
}

/**
 * Requests the demo's port at `address`. Returns the responding task's name, or null on any
 * failure.
 */
export function fetchTaskName(address: string): Promise<string | null> {
  return new Promise((resolve) => {
    const options = { host: address, port: demoPort, timeout: 2000, agent: false } as const
    const outgoing = request(options, (response) => {
      text(response).then(
        (body) => resolve(parseTaskName(body)),
        () => resolve(null),
      )
    })
    outgoing.once('timeout', () => outgoing.destroy())
    outgoing.once('error', () => resolve(null))
    outgoing.end()
  })
}

const parseTaskName = (body: string): string | null => /^task: (.+)$/m.exec(body)?.[1] ?? null
