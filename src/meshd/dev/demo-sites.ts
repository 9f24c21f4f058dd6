// Two sites that `meshd dev` serves on one port of the edge.

import { request } from 'node:https'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'
import { responseTo } from '#platform/runtime/http-request.ts'
import { createWhoami } from './demo-service.ts'

/** The entry points of the demo. They need no privileges. */
export const demoEdgePorts = { web: 8000, websecure: 8443 } as const

const names = ['blog', 'shop']

/**
 * The host names of the demo sites. curl and browsers resolve names under `localhost` to this
 * machine (RFC 6761 §6.3).
 */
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
  await createWhoami(client, { Name, Labels: { 'mesh.route': `${Name}.localhost:80`, ...labels } })
}

/** Whether the site responds with 200 at `address`. Its certificate is self-signed. */
export async function isSiteUp(address: string, host: string): Promise<boolean> {
  const target = { host: address, port: demoEdgePorts.websecure, headers: { host } }
  const outgoing = request({ ...target, rejectUnauthorized: false, timeout: 2000, agent: false })
  outgoing.once('timeout', () => outgoing.destroy())
  const response = await responseTo(outgoing).catch(() => null)
  return response?.resume().statusCode === 200
}
