import { after } from 'node:test'
import { limitedOptions } from '#model/labels/limits.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { testCredentials } from '#test/src/ingress/entry-point/test-certificate.ts'
import { buildEdgeTable } from '#test/src/ingress/router/edge-table.ts'
import { TestNode } from '#test/src/ingress/test-node.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { compileLabels } from '#test/src/model/edge/compile-labels.ts'
import { taskPort, type ServiceLabels } from '#test/src/model/edge/label-cases.ts'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import { startTraefik } from './traefik-swarm.ts'

/** Two proxies with the same routes to the same tasks. */
export type ProxyPair = Readonly<Record<'traefik' | 'meshd', ProxyAddress>>

/**
 * Starts Traefik 3 and an ingress worker with the same labels, until the file's tests end. Both load
 * their routes shortly afterwards.
 *
 * @param addressOf - Returns the IP address at which a service's only task listens on `taskPort`.
 * @param traefikFlags - Further static settings.
 */
export async function startProxyPair(
  services: ServiceLabels,
  addressOf: (service: string) => string,
  traefikFlags: readonly string[] = [],
): Promise<ProxyPair> {
  const traefik = await startTraefik(addressOf, traefikFlags)
  traefik.deploy(services)
  const meshd = { host: '127.0.0.1', web: await freePort(), websecure: await freePort() }
  const identity = await new TestCluster().member()
  const node = new TestNode(identity, { address: meshd.host, port: await freePort() })
  const EntryPoints = (['web', 'websecure'] as const).map(
    (Name) => ({ Name, Protocol: 'tcp', Port: meshd[Name] }) as const,
  )
  const { routes, upstreams } = compileLabels(services, { EntryPoints })
  const specs = upstreams.map(({ key, members, backend: { scheme } }) => {
    const tasks = members.map(({ serviceId: id }) => [id, `${addressOf(id)}:${taskPort}`] as const)
    return [key, { port: taskPort, scheme, tasks: Object.fromEntries(tasks) }] as const
  })
  const options = { maxHeadBytes: limitedOptions().maxHeadBytes }
  node.worker.receive({
    kind: 'routes',
    table: buildEdgeTable(node.id, { ...routes, options, upstreams: Object.fromEntries(specs) }),
  })
  node.worker.receive({ kind: 'edge-credentials', version: 1, credentials: testCredentials() })
  node.listen(EntryPoints.map(({ Port }) => ({ protocol: 'tcp', host: meshd.host, port: Port })))
  after(() => node.worker.stop())
  return { traefik: traefik.proxy, meshd }
}
