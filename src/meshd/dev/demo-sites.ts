// Two sites that `meshd dev` serves on one port of the edge.

import { request } from 'node:https'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'

/** The entry points of the demo. They need no privileges. */
export const demoEdgePorts = { web: 8000, websecure: 8443 } as const

const names = ['blog', 'shop']

/** curl and browsers resolve names under `localhost` to this machine (RFC 6761 §6.3). */
export const demoHosts = names.map((name) => `${name}.localhost`)

/** Enables the edge, and creates a service with one route for each site that has none. */
export async function createDemoSites(client: MeshClient): Promise<void> {
  const EntryPoints = Object.entries(demoEdgePorts).map(
    ([Name, Port]) => ({ Name, Protocol: 'tcp', Port }) as const,
  )
  await client.call('POST /mesh/edge', { body: { Enabled: true, EntryPoints } })
  for (const name of names) await createSite(client, name)
}

/** Creates a service at `NAME.localhost`, unless it exists. */
export async function createSite(
  client: MeshClient,
  Name: string,
  labels: Readonly<Record<string, string>> = {},
): Promise<void> {
  if ((await client.services({ name: [Name] })).length > 0) return
  await client.call('POST /services/create', {
    body: {
      Name,
      Labels: { 'mesh.route': `${Name}.localhost:80`, ...labels },
      TaskTemplate: { ContainerSpec: { Image: 'meshd/whoami' } },
    },
  })
}

/** Whether the site responds with 200 at `address`. Its certificate is self-signed. */
export function isSiteUp(address: string, host: string): Promise<boolean> {
  return new Promise((resolve) => {
    const target = { host: address, port: demoEdgePorts.websecure, headers: { host } }
    const options = { ...target, rejectUnauthorized: false, timeout: 2000, agent: false } as const
    const outgoing = request(options, (response) => {
      response.resume()
      resolve(response.statusCode === 200)
    })
    outgoing.once('timeout', () => outgoing.destroy())
    outgoing.once('error', () => resolve(false))
    outgoing.end()
  })
}
