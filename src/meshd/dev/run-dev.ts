import { mkdtempSync, rmSync } from 'node:fs'
import { availableParallelism, loadavg, tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { retryWhile } from '#mesh/base/backoff.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { isTransient } from '#clients/api-client/client-error.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { startDashboard } from '#clients/dashboard/server/dashboard-server.ts'
import { countOf } from '#model/formats/words.ts'
import { waitForSignal } from '#platform/runtime/shutdown.ts'
import { meshctlCommand } from '#platform/runtime/paths.ts'
import { createDemo, demoPort, requestDemo } from './demo-service.ts'
import { createDemoSites, demoEdgePorts, demoHosts, isSiteUp } from './demo-sites.ts'
import { sendDemoTraffic } from './demo-traffic.ts'
import { DevNode, type DevFlags } from './dev-node.ts'
import { checkPorts, type RequiredPort } from './port-check.ts'

const startTimeoutMs = 150_000
const maxCreateAttempts = 10
const stopGraceMs = 15_000
/** The load average per CPU above which a timeout is put down to a busy machine. */
const maxLoadPerCpu = 3

/**
 * Runs `meshd dev`: starts several nodes and a demo service on this machine, and waits for a
 * signal. It then stops the nodes and deletes their data.
 *
 * @throws MeshError `config/invalid`, `daemon/port-taken`, `dev/busy` or `dev/not-started`.
 */
export async function runDev(flags: DevFlags): Promise<void> {
  const count = Number(flags.nodes)
  if (!Number.isInteger(count) || count < 1 || count > 9) {
    throw new MeshError({ code: 'config/invalid', reason: '--nodes must be 1 to 9' })
  }
  await checkPorts(requiredPorts(count))

  const signal = waitForSignal(['SIGINT', 'SIGTERM', 'SIGHUP'])
  await using scope = new AsyncDisposableStack()
  const baseDir = mkdtempSync(join(tmpdir(), 'meshd-dev-'))
  scope.defer(() => rmSync(baseDir, { recursive: true, force: true, maxRetries: 5 }))
  const nodes: DevNode[] = []
  scope.defer(async () => {
    await Promise.all(nodes.map((node) => node.stop(stopGraceMs)))
  })

  const started = startCluster(count, flags, baseDir, nodes)
  const isStarted = await Promise.race([started.then(() => true), signal.then(() => false)])
  // A signal during the start stops the nodes. The error that this causes is of no interest.
  started.catch(() => {})
  if (isStarted) {
    const suggestions = formatSuggestions(nodes, await serveDashboard(nodes, scope))
    print(`${suggestions}\nPress Ctrl-C to stop the nodes and delete their data.`)
    startTraffic(nodes, scope)
  }
  await signal
  print('\nstopping ...')
}

/** Serves the dashboard until `scope` is disposed. Returns the address to open. */
async function serveDashboard(
  nodes: readonly DevNode[],
  scope: AsyncDisposableStack,
): Promise<string> {
  const dashboard = await startDashboard({
    client: scope.use(clientOf(...nodes)),
    port: 0,
    isReadOnly: false,
    contextName: 'demo',
    onSignIn: (next) => print(`A browser signed in to the dashboard. For another one: ${next}`),
  })
  scope.use(dashboard)
  return dashboard.address()
}

/** Sends the demo's own traffic until `scope` is disposed. */
function startTraffic(nodes: readonly DevNode[], scope: AsyncDisposableStack): void {
  const stopping = new AbortController()
  const addresses = nodes.map(({ address }) => address)
  const traffic = sendDemoTraffic(addresses, stopping.signal)
  scope.defer(async () => {
    stopping.abort()
    await traffic
  })
}

/** The TCP ports that `count` nodes bind. Checking them finds another cluster on this machine. */
const requiredPorts = (count: number): RequiredPort[] =>
  Array.from({ length: count }, (_, at) => `127.0.0.${at + 1}`).flatMap((host) => [
    { host, port: 2377, purpose: 'API between nodes' },
    { host, port: 7946, purpose: 'gossip' },
    { host, port: 4789, purpose: 'traffic between nodes' },
    { host, port: demoPort, purpose: 'the demo service' },
    ...Object.values(demoEdgePorts).map((port) => ({ host, port, purpose: 'the demo sites' })),
  ])

/**
 * Starts the nodes and the demo services, and waits until they respond. It adds each node to
 * `nodes` as soon as it is spawned, so that a failed start can stop them all.
 */
async function startCluster(
  count: number,
  flags: DevFlags,
  baseDir: string,
  nodes: DevNode[],
): Promise<void> {
  const startNode = async (index: number, joinValue: string | null): Promise<DevNode> => {
    const node = new DevNode({ ...flags, baseDir, index, join: joinValue })
    nodes.push(node)
    await waitUntil(node, 'it to become a member', isMember)
    return node
  }

  print(`starting ${countOf(count, 'node')} ...`)
  const first = await startNode(1, null)
  using client = clientOf(first)
  await waitUntil(
    first,
    'a leader to be elected',
    async (api) => (await api.call('GET /nodes')).length > 0,
  )

  const { JoinTokens } = await client.call('GET /swarm')
  const others = Array.from({ length: count - 1 }, (_, at) => at + 2)
  await Promise.all(
    others.map((index) => startNode(index, `${JoinTokens[roleOf(index)]}@${first.address}:2377`)),
  )
  await waitUntil(
    first,
    'all nodes to be ready',
    async (api) => (await countReadyNodes(api)) === count,
  )

  // A busy machine may still be electing a leader.
  await retryWhile(isTransient, maxCreateAttempts, async () => {
    await createDemo(client)
    await createDemoSites(client)
  })
  print('starting the demo services ...')
  for (const node of nodes) {
    await waitUntil(node, `${node.address}:${demoPort} to respond`, () => requestDemo(node.address))
  }
  for (const host of Object.values(demoHosts)) {
    await waitUntil(first, `${host} to respond`, () => isSiteUp(first.address, host))
  }
}

const clientOf = (...nodes: DevNode[]): MeshClient =>
  new MeshClient(...nodes.map(({ socketPath: path }) => ({ kind: 'unix', path }) as const))

const isMember = async (client: MeshClient): Promise<boolean> =>
  (await client.call('GET /info')).Swarm.LocalNodeState === 'active'

/**
 * Returns the role of the node with this number. The first three are managers, because more would
 * only slow down writes.
 */
const roleOf = (index: number): 'Manager' | 'Worker' => (index <= 3 ? 'Manager' : 'Worker')

async function countReadyNodes(client: MeshClient): Promise<number> {
  const nodes = await client.call('GET /nodes')
  return nodes.filter(({ Status }) => Status.State === 'ready').length
}

/**
 * Polls `condition` every 50 ms. A rejection counts as false, because the API may not be up yet.
 *
 * @throws MeshError `dev/not-started` or `dev/busy` if the node exits or the start timeout passes.
 */
async function waitUntil(
  node: DevNode,
  description: string,
  condition: (client: MeshClient) => Promise<boolean>,
): Promise<void> {
  using client = clientOf(node)
  const deadlineMs = performance.now() + startTimeoutMs
  while (performance.now() < deadlineMs) {
    if (node.hasExited) break
    if (await condition(client).catch(() => false)) return
    await sleep(50)
  }
  const outcome = node.hasExited ? 'exited' : `timed out after ${startTimeoutMs / 1000} s`
  const reason = `${node.name} ${outcome} while waiting for ${description}`

  const [load = 0] = loadavg()
  const cpus = availableParallelism()
  if (!node.hasExited && load > maxLoadPerCpu * cpus) {
    throw new MeshError({
      code: 'dev/busy',
      reason,
      load: `${Math.round(load)} on ${countOf(cpus, 'CPU')}`,
    })
  }
  throw new MeshError({ code: 'dev/not-started', reason, logTail: node.logTail() })
}

/** Returns the site, the dashboard and the things to try. Each indented line is a command for a shell. */
function formatSuggestions(nodes: readonly DevNode[], dashboardAddress: string): string {
  // With fewer than three nodes, the cluster would lose its quorum with a node.
  const [first, , third] = nodes as [DevNode, ...DevNode[]]
  const site = `http://${first.address}:${demoPort}`
  const service = `${meshctlCommand()} service`
  const stopNode = third && [
    `3. Scale the site and stop ${third.name}. The site stays up, and the dashboard shows its tasks move:`,
    `    ${service} scale demo=5; kill ${third.pid}; sleep 5; curl ${site}`,
  ]

  return [
    '',
    `A site with one task answers on ${countOf(nodes.length, 'node')}: ${site}`,
    `The dashboard, with some demo traffic: ${dashboardAddress}&page=map`,
    '',
    'Try this in another terminal:',
    `    export MESH_HOST=unix://${first.socketPath}`,
    '1. Restart its only task. Visitors wait for the new task, and no request fails:',
    `    ${service} restart demo; curl ${site}`,
    '2. Deploy a broken release. It is rolled back, and the site stays up all the time:',
    `    ${service} update --update-order start-first --env-add WHOAMI_STATUS=500 demo; curl ${site}`,
    ...(stopNode ?? []),
  ].join('\n')
}

const print = (text: string): void => void process.stdout.write(`${text}\n`)
