// The service that `meshd dev` deploys, so that there is something to try at once.

import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { responseTo } from '#platform/runtime/http-request.ts'

/** The demo service's published port. */
export const demoPort = 8080

/** The source address of all traffic that `meshd dev` sends, so that `tap` and logs tell it apart. */
export const demoClientAddress = '127.0.0.100'

/** Creates a service that runs the built-in whoami server, unless it exists. */
export async function createWhoami(
  client: MeshClient,
  spec: Omit<ServiceSpec, 'TaskTemplate'>,
): Promise<void> {
  if ((await client.services({ name: [spec.Name] })).length > 0) return
  const TaskTemplate = { ContainerSpec: { Image: 'meshd/whoami' } }
  await client.call('POST /services/create', { body: { ...spec, TaskTemplate } })
}

/**
 * Creates the demo service unless it exists. It runs the built-in whoami server, which learns each
 * client's address through the PROXY protocol.
 */
export async function createDemo(client: MeshClient, replicas: number): Promise<void> {
  await createWhoami(client, {
    Name: 'demo',
    Labels: {
      [`mesh.ingress.${demoPort}.proxy-protocol`]: 'v2',
      // With a route, a new task must answer a request before it gets visitors.
      'mesh.route': 'demo.localhost:80',
      // By default, a broken release is rolled back only after ten minutes.
      'mesh.update.deadline': '10s',
    },
    UpdateConfig: { Parallelism: 1, Order: 'start-first', FailureAction: 'rollback' },
    RollbackConfig: { Parallelism: 1, Order: 'start-first' },
    Mode: { Replicated: { Replicas: replicas } },
    EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: demoPort }] },
  })
}

/**
 * Requests the demo's port at `address`. Returns the responding task's name, or null on any
 * failure.
 */
export function fetchTaskName(address: string): Promise<string | null> {
  const outgoing = request({
    host: address,
    port: demoPort,
    localAddress: demoClientAddress,
    timeout: 2000,
    agent: false,
  })
  outgoing.once('timeout', () => outgoing.destroy())
  return responseTo(outgoing)
    .then(text)
    .then(parseTaskName, () => null)
}

const parseTaskName = (body: string): string | null => /^task: (.+)$/m.exec(body)?.[1] ?? null
