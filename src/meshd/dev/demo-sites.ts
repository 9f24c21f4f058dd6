// The sites that `meshd dev` serves on one port of the edge.

import { request } from 'node:https'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'
import { namespaceLabel } from '#model/docker.ts'
import { responseTo } from '#platform/runtime/http-request.ts'
import { createWhoami, demoClientAddress } from './demo-service.ts'

/** The entry points of the demo. They need no privileges. */
export const demoEdgePorts = { web: 8000, websecure: 8443 } as const

/** The user and password of the guarded site. The site listens only on loopback, and has no data. */
export const demoLogin = 'demo:demo'
const demoLoginHash = 'demo:$apr1$CsbTrWii$PGYWeYl1VtOCoABi3V7e2.'

/**
 * The host names of the demo sites. curl and browsers resolve names under `localhost` to this
 * machine (RFC 6761 §6.3).
 */
export const demoHosts = {
  blog: 'blog.localhost',
  shop: 'shop.localhost',
  admin: 'admin.localhost',
} as const

/** A request of the demo's own client. */
export interface DemoRequest {
  readonly host: string
  /** Default: `/`. */
  readonly path?: string
  /** `USER:PASSWORD`, for HTTP Basic authentication. */
  readonly auth?: string
}

/** Enables the edge, and creates the services of the stacks `blog` and `shop` that do not exist. */
export async function createDemoSites(client: MeshClient): Promise<void> {
  const EntryPoints = Object.entries(demoEdgePorts).map(
    ([Name, Port]) => ({ Name, Protocol: 'tcp', Port }) as const,
  )
  await client.call('POST /mesh/edge', { body: { Enabled: true, EntryPoints } })

  await createSite(client, 'blog_web', demoHosts.blog, {
    [namespaceLabel]: 'blog',
    'mesh.route.redirect-from': `www.${demoHosts.blog}`,
  })
  await createSite(client, 'shop_web', demoHosts.shop, { [namespaceLabel]: 'shop' })
  await createSite(client, 'shop_admin', demoHosts.admin, {
    [namespaceLabel]: 'shop',
    'mesh.route.password': demoLoginHash,
  })
}

/** Creates a service with a route for `host`, unless it exists. */
async function createSite(
  client: MeshClient,
  Name: string,
  host: string,
  labels: Readonly<Record<string, string>>,
): Promise<void> {
  await createWhoami(client, { Name, Labels: { 'mesh.route': `${host}:80`, ...labels } })
}

/**
 * Sends a request to the edge at `address`, whose certificate is self-signed. The client's address, its
 * `User-Agent` and the query `?demo=1` tell the request from a person's requests.
 *
 * @returns The status, or null if no response came.
 */
export async function requestSite(
  address: string,
  { host, path = '/', auth }: DemoRequest,
): Promise<number | null> {
  const outgoing = request({
    host: address,
    port: demoEdgePorts.websecure,
    localAddress: demoClientAddress,
    path: `${path}?demo=1`,
    headers: { host, 'user-agent': 'meshd-demo' },
    auth,
    rejectUnauthorized: false,
    timeout: 5000,
    agent: false,
  })
  outgoing.once('timeout', () => outgoing.destroy())

  const response = await responseTo(outgoing).catch(() => null)
  return response?.resume().statusCode ?? null
}

/** Whether the site responds with 200 at `address`, to a client that knows the demo's password. */
export async function isSiteUp(address: string, host: string): Promise<boolean> {
  return (await requestSite(address, { host, auth: demoLogin })) === 200
}
