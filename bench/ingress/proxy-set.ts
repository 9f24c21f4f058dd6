import { createHash } from 'node:crypto'
import type { Engine } from '#platform/io/engine.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { waitFor } from '#test/support/eventually.ts'
import { startHaproxyPair, startSplicingHaproxy, type Topology } from './haproxy.ts'
import { startMeshd } from './meshd.ts'
import { startBackend, startNginxProxy } from './nginx.ts'
import type { PeerName } from './programs.ts'
import { childrenOf, type ProxyUnderTest } from './proxy-under-test.ts'
import { startReferences } from './reference.ts'
import type { BackendFile } from './rows.ts'
import type { Sandbox } from './sandbox.ts'

/** All proxies of a benchmark, and their common backend. */
export interface ProxySet {
  /** `host:port` of the backend. */
  readonly backend: string
  readonly proxies: readonly ProxyUnderTest[]
}

/** Which proxies a benchmark compares. */
export interface ProxyChoice {
  readonly engines: readonly Engine[]
  readonly peers: readonly PeerName[]
  /** Whether to print the configuration of each proxy. */
  readonly isVerbose: boolean
}

/** Starts the backend and the chosen proxies, and verifies their responses. */
export async function startProxies(
  sandbox: Sandbox,
  choice: ProxyChoice,
  paths: Topology['paths'],
): Promise<ProxySet> {
  const backend = startBackend(sandbox)
  const cluster = new TestCluster()
  const entry = await cluster.member()
  const remote = await cluster.member()
  const proxies = await startAll(sandbox, { backend, entry, remote, paths }, choice)
  const all = { backend, proxies }
  await verifyResponses(all, 'small')
  return all
}

async function startAll(
  sandbox: Sandbox,
  topology: Topology,
  { engines, peers }: ProxyChoice,
): Promise<ProxyUnderTest[]> {
  const proxies: ProxyUnderTest[] = []
  for (const engine of engines) proxies.push(await startMeshd(sandbox, topology, engine))
  if (peers.includes('haproxy')) proxies.push(await startHaproxyPair(sandbox, topology))
  if (peers.includes('haproxy-splice')) {
    proxies.push(startSplicingHaproxy(sandbox, topology.backend))
  }
  if (peers.includes('nginx')) {
    const nginx = startNginxProxy(sandbox, topology)
    await waitFor('nginx has its workers', () => childrenOf(nginx.main).length > 0, 10_000)
    proxies.push({ ...nginx, pids: [nginx.main, ...childrenOf(nginx.main)] })
  }
  return [...proxies, ...startReferences(sandbox, topology.backend, peers)]
}

/** Waits until every address of every proxy serves, and verifies its response for `file`. */
export async function verifyResponses(
  { backend, proxies }: ProxySet,
  file: BackendFile,
): Promise<void> {
  for (const address of proxies.flatMap(({ addresses }) => Object.values(addresses))) {
    await waitFor(
      `${address} responds`,
      async () => (await digestOf(`http://${address}/small`)).startsWith('200 '),
      20_000,
    )
    await verifyResponse(address, backend, file)
  }
}

/**
 * Compares a proxy's response with the backend's.
 *
 * @throws Error if the status or the body differs.
 */
export async function verifyResponse(
  address: string,
  backend: string,
  file: BackendFile,
): Promise<void> {
  const expected = await digestOf(`http://${backend}/${file}`)
  const found = await digestOf(`http://${address}/${file}`)
  if (found !== expected) throw new Error(`${address}/${file} is ${found}, not ${expected}`)
}

async function digestOf(url: string): Promise<string> {
  const response = await fetch(url, {
    headers: { connection: 'close' },
    signal: AbortSignal.timeout(30_000),
  })
  const bytes = new Uint8Array(await response.arrayBuffer())
  const digest = createHash('sha256').update(bytes).digest('hex')
  return `${response.status} ${bytes.length} ${digest}`
}
