import assert from 'node:assert/strict'
import { fork, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdtemp, readdir, readFile, rm, stat } from 'node:fs/promises'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connect as connectTls } from 'node:tls'
import { afterEach, beforeEach, test } from 'node:test'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import {
  IngressSupervisor,
  type IngressSupervisorOptions,
} from '#node/ingress-control/ingress-supervisor.ts'
import { defaultShutdownTimeoutMs } from '#wire/ingress-message.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { labelOf } from '#test/src/ingress/entry-point/entry-fixture.ts'
import { entryTable } from '#test/src/ingress/entry-point/entry-table.ts'
import { testCertificate, testCredentials } from '#test/src/ingress/entry-point/test-certificate.ts'
import { endpointOf, buildTable, taskAt } from '#test/src/ingress/test-routes.ts'
import {
  roundTrip,
  connectResult,
  freePort,
  TestTasks,
  UdpClient,
} from '#test/src/ingress/test-tasks.ts'
import { eventually } from '#test/support/eventually.ts'
import { cpuSeconds } from '#test/support/load/process-cost.ts'
import { networkOf } from '#test/support/overlay/frames.ts'
import { entryScripts, entrySources, productRoot } from '#platform/runtime/paths.ts'
import { useReleasedIngress } from '#test/support/package/released-ingress.ts'
import { supervisorOptions } from './supervisor-options.ts'

useReleasedIngress()

const cluster = new TestCluster()
const host = '127.0.0.1'
let tasks: TestTasks
let identity: NodeIdentity
let dataDir: string
let port: number
let dataPathPort: number
let running: IngressSupervisor[]

beforeEach(async () => {
  tasks = new TestTasks()
  identity = await cluster.member()
  dataDir = await mkdtemp(join(tmpdir(), 'ingress-'))
  port = await freePort()
  dataPathPort = await freePort()
  running = []
})

afterEach(async () => {
  tasks.close()
  for (const supervisor of running) await supervisor.stop({ leaveRunning: false })
  await rm(dataDir, { recursive: true, force: true })
})

async function start(
  overrides: Partial<IngressSupervisorOptions> = {},
): Promise<IngressSupervisor> {
  const options = { ...supervisorOptions, dataDir, dataPathPort, ...overrides }
  const supervisor = await IngressSupervisor.start(options)
  running.push(supervisor)
  return supervisor
}

/** Routes the published port to one task on this node, at `address`. */
function routeTo(supervisor: IngressSupervisor, address: string): void {
  supervisor.setIdentity(identity)
  supervisor.setRoutes(
    buildTable(identity.nodeId, {
      port,
      endpoints: [endpointOf('a', identity.nodeId)],
      localTasks: [taskAt('a', address)],
    }),
  )
}

/** Sends SIGSTOP, so that the ingress keeps its sockets but does nothing. Returns its pid. */
function suspendIngress({ pid }: IngressSupervisor): number {
  assert.ok(pid !== null)
  process.kill(pid, 'SIGSTOP')
  return pid
}

/** Kills the ingress and returns the time until its successor serves a client. */
async function measureFailoverMs(supervisor: IngressSupervisor): Promise<number> {
  await waitForEcho('before')
  const { pid } = supervisor
  assert.ok(pid !== null)
  const killedMs = performance.now()
  process.kill(pid, 'SIGKILL')
  await eventually(() => assert.equal(isAlive(pid), false))
  await waitForEcho('after')
  const tookMs = performance.now() - killedMs
  await eventually(() => assert.ok(supervisor.pid !== null && supervisor.pid !== pid))
  return Math.round(tookMs)
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch {
    return false
  }
}

/** Retries until `text` is echoed through the published port. */
const waitForEcho = (text: string, at = host): Promise<void> =>
  eventually(async () => assert.equal(await roundTrip(tasks.client(at, port), text), text))

test('starts an ingress that listens while its service exists, and leaves nothing behind', async () => {
  const supervisor = await start()
  // The ingress responds just before it writes its pid file.
  const readPid = async (): Promise<number> =>
    Number(await readFile(join(dataDir, 'ingress.pid'), 'utf8'))
  assert.equal(await eventually(readPid), supervisor.pid)
  assert.equal((await stat(join(dataDir, 'ingress.sock'))).mode & 0o777, 0o600)
  routeTo(supervisor, await tasks.echo())
  await waitForEcho('hello')
  await eventually(() => assert.ok(supervisor.appliedVersion > 0))
  const empty = buildTable(identity.nodeId, { port })
  supervisor.setRoutes({ ...empty, listeners: [] })
  await eventually(async () => {
    assert.equal(await connectResult(tasks.client(host, port)), 'ECONNREFUSED')
  })
  await supervisor.stop({ leaveRunning: false })
  running = []
  assert.equal(existsSync(join(dataDir, 'ingress.sock')), false)
  await eventually(() => assert.equal(existsSync(join(dataDir, 'ingress.pid')), false))
})

test('two ingress processes carry 2 MB through their tunnel', async () => {
  const other = await cluster.member()
  const otherDir = await mkdtemp(join(tmpdir(), 'ingress-'))
  try {
    const [first, second] = await Promise.all([
      start(),
      start({ dataDir: otherDir, listenAddr: '127.0.0.2', publishAddr: '127.0.0.2', workers: 2 }),
    ])
    let isPeerReachable = false
    first.onPeerStatus(
      (node, isReachable) => (isPeerReachable ||= node === other.nodeId && isReachable),
    )
    first.setIdentity(identity)
    second.setIdentity(other)
    const endpoints = [endpointOf('b', other.nodeId)]
    const peer = { node: other.nodeId, address: `127.0.0.2:${dataPathPort}` }
    first.setRoutes(buildTable(identity.nodeId, { port, endpoints, peers: [peer] }))
    second.setRoutes(
      buildTable(other.nodeId, {
        port,
        endpoints,
        peers: [{ node: identity.nodeId, address: `${host}:${dataPathPort}` }],
        localTasks: [taskAt('b', await tasks.echo())],
      }),
    )
    await eventually(() => assert.equal(isPeerReachable, true))
    await waitForEcho('x'.repeat(2_000_000))
    await waitForEcho('near', '127.0.0.2')
    await eventually(() => assert.ok((second.counts.tasks[0]?.bytesIn ?? 0) >= 2_000_000))
  } finally {
    await rm(otherDir, { recursive: true, force: true })
  }
})

test('the next daemon adopts a running ingress without breaking a connection', async () => {
  const before = await start()
  routeTo(before, await tasks.echo())
  await waitForEcho('x')
  const client = tasks.client(host, port)
  client.write('one')
  await once(client, 'data')
  const { pid } = before
  await before.stop({ leaveRunning: true })
  running = []
  const after = await start()
  assert.equal(after.pid, pid)
  assert.equal(await roundTrip(client, 'two'), 'two')
})

test('replaces an ingress with other settings by one with the current settings', async () => {
  const after = await replaceIngress({ engine: 'epoll', dataPathPort: await freePort() })
  assert.match(after.engine, /^epoll \(requested\)/)
})

/**
 * Restarts the supervisor with `overrides`, and asserts that it replaces the ingress gracefully.
 */
async function replaceIngress(
  overrides: Partial<IngressSupervisorOptions>,
): Promise<IngressSupervisor> {
  const before = await start()
  const address = await tasks.echo()
  routeTo(before, address)
  await waitForEcho('x')
  const client = tasks.client(host, port)
  client.write('one')
  await once(client, 'data')
  const { pid } = before
  await before.stop({ leaveRunning: true })
  running = []
  const after = await start(overrides)
  assert.notEqual(after.pid, pid)
  routeTo(after, address)
  await waitForEcho('new')
  assert.equal(await roundTrip(client, 'two'), 'two')
  return after
}

test('a new process takes over from a killed ingress, with its identity and routes', async (t) => {
  const supervisor = await start()
  routeTo(supervisor, await tasks.echo())
  await waitForEcho('x')
  t.diagnostic(`served again after ${await measureFailoverMs(supervisor)} ms`)
  assert.equal(supervisor.failovers, 1)
})

test('the successor of a killed ingress gets the network table', async () => {
  const supervisor = await start()
  const counted = (): unknown => supervisor.counts.networks?.map(({ id }) => id)
  const setNetwork = (name: string): void => {
    const networks = [networkOf(name, '10.60.0', {})]
    supervisor.setNetworks({ version: 1, self: identity.nodeId, networks })
  }
  setNetwork('first')
  await eventually(() => assert.deepEqual(counted(), ['first']))
  process.kill(supervisor.pid ?? assert.fail('no ingress'), 'SIGKILL')
  setNetwork('second')
  await eventually(() => assert.deepEqual(counted(), ['second']))
  // Later tables reach the workers as deltas, which leave out the networks that did not change.
  const networks = [networkOf('second', '10.60.0', {}), networkOf('third', '10.61.0', {})]
  supervisor.setNetworks({ version: 2, self: identity.nodeId, networks })
  await eventually(() => assert.deepEqual(counted(), ['second', 'third']))
})

test('certificates reach the workers, also those of a successor, and no file', async () => {
  const supervisor = await start()
  const certificate = testCertificate('last', 'a.test')
  // More than one message takes.
  const others = Array.from({ length: 450 }, (_, at) => ({ ...certificate, names: [`${at}.test`] }))
  const credentials = testCredentials(...others, certificate)
  const served = async (servername: string): Promise<unknown> => {
    const socket = tasks.client(host, port)
    const client = connectTls({ socket, servername, rejectUnauthorized: false })
    client.on('error', () => {})
    await once(client, 'secureConnect')
    return labelOf(client)
  }
  supervisor.setRoutes(entryTable(identity.nodeId, { port, tasks: {} }))
  await supervisor.setEdgeCredentials({ ...credentials, certificates: [] })
  assert.equal(await eventually(() => served('a.test')), 'default')
  await supervisor.setEdgeCredentials(credentials)
  assert.deepEqual([await served('0.test'), await served('a.test')], ['last', 'last'])
  const { pid } = supervisor
  assert.ok(pid !== null)
  process.kill(pid, 'SIGKILL')
  await eventually(() => assert.ok(supervisor.pid !== null && supervisor.pid !== pid))
  assert.equal(await eventually(() => served('a.test')), 'last')
  assert.equal(spawnSync('grep', ['-rq', 'PRIVATE KEY', dataDir]).status, 1)
})

test('a hung ingress is killed by its own daemon, and also by the next daemon', async () => {
  const silenceLimitMs = 3000
  const address = await tasks.echo()
  let supervisor = await start({ hangTimeoutMs: silenceLimitMs })
  routeTo(supervisor, address)
  await waitForEcho('before')
  const first = suspendIngress(supervisor)
  await waitForEcho('its successor')
  assert.equal(isAlive(first), false)
  const second = suspendIngress(supervisor)
  await supervisor.stop({ leaveRunning: true })
  running = []
  supervisor = await start({ hangTimeoutMs: silenceLimitMs })
  routeTo(supervisor, address)
  await waitForEcho('the next daemon')
  assert.equal(isAlive(second), false)
})

test('backs off when the ingress dies repeatedly', async () => {
  const supervisor = await start()
  routeTo(supervisor, await tasks.echo())
  for (const minMs of [0, 200, 400]) {
    const tookMs = await measureFailoverMs(supervisor)
    assert.ok(tookMs >= minMs, `back after ${tookMs} ms`)
  }
})

test('start resolves after the ingress has loaded, so its first client costs little CPU', async () => {
  const supervisor = await start({ workers: 1 })
  const { pid } = supervisor
  assert.ok(pid !== null)
  const before = cpuSeconds(pid)
  routeTo(supervisor, await tasks.echo())
  await waitForEcho('first')
  const after = cpuSeconds(pid) - before
  assert.ok(after < 0.4 * before, `${before} CPU seconds to start, ${after} more to serve`)
})

test('the first process writes the compile cache for its successors', async (t) => {
  // Without this variable, as for a daemon without a home, the compile cache is in the data
  // directory.
  const { NODE_COMPILE_CACHE: cache } = process.env
  t.after(() =>
    Object.assign(process.env, cache === undefined ? {} : { NODE_COMPILE_CACHE: cache }),
  )
  delete process.env['NODE_COMPILE_CACHE']
  // The number of cached files below is that of the sources.
  t.mock.property(entryScripts, 'ingressMain', join(productRoot, entrySources.ingressMain))
  await start()
  const cached = await readdir(join(dataDir, 'compiled'), { recursive: true })
  assert.ok(cached.length > 50, `${cached.length} files`)
})

test('no connection breaks when the daemon is killed', async () => {
  const daemon = fork(new URL('ingress-daemon.ts', import.meta.url), {
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
  })
  daemon.send({
    identity: { ...identity, libp2pPrivateKey: '' },
    options: { dataDir, listenAddr: host, publishAddr: host, dataPathPort },
    table: buildTable(identity.nodeId, {
      port,
      endpoints: [endpointOf('a', identity.nodeId)],
      localTasks: [taskAt('a', await tasks.echo())],
    }),
  })
  await once(daemon, 'message')
  await waitForEcho('x')
  const client = tasks.client(host, port)
  client.write('one')
  await once(client, 'data')
  // Close the log pipe too, so that the ingress writes to a pipe without a reader.
  daemon.stderr?.destroy()
  daemon.kill('SIGKILL')
  await once(daemon, 'exit')
  client.write('two')
  const [received] = (await once(client, 'data')) as [Buffer]
  assert.equal(received.toString(), 'two')
  for (let at = 0; at < 10; at++) await waitForEcho(`new ${at}`)
  const next = await start()
  assert.equal(Number(await readFile(join(dataDir, 'ingress.pid'), 'utf8')), next.pid)
  assert.equal(await roundTrip(client, 'three'), 'three')
})

test('the wildcard address serves TCP and UDP over IPv4 and IPv6 in every thread', async () => {
  const supervisor = await start({ listenAddr: '0.0.0.0', publishAddr: '0.0.0.0', workers: 2 })
  const { nodeId } = identity
  const routes = {
    port,
    endpoints: [endpointOf('a', nodeId)],
    localTasks: [
      taskAt('a', await tasks.echo()),
      taskAt('u', (await tasks.datagramEcho('u')).address),
    ],
  }
  const table = buildTable(nodeId, routes)
  const udp = buildTable(nodeId, { port, protocol: 'udp', endpoints: [endpointOf('u', nodeId)] })
  supervisor.setIdentity(identity)
  supervisor.setRoutes({ ...table, listeners: [...table.listeners, ...udp.listeners] })
  for (const at of ['127.0.0.1', '::1']) {
    await waitForEcho('hello', at)
    for (let times = 0; times < 8; times++) {
      const client = new UdpClient(await tasks.datagramSocket(at), { host: at, port })
      assert.equal(await client.roundTrip('hello'), 'u')
    }
  }
})

test('a connection limit applies across threads and is released when connections close', async () => {
  const supervisor = await start({ workers: 3 })
  const endpoints = [endpointOf('a', identity.nodeId)]
  const localTasks = [taskAt('a', await tasks.echo())]
  supervisor.setIdentity(identity)
  const options = { maxConnections: 5 }
  supervisor.setRoutes(buildTable(identity.nodeId, { port, endpoints, localTasks, options }))
  await waitForEcho('hello')
  for (let round = 0; round < 2; round++) {
    const sockets = Array.from({ length: 20 }, () => tasks.client(host, port))
    for (const socket of sockets) socket.write('x')
    const outcomes = await Promise.all(
      sockets.map((socket) =>
        once(socket, 'data').then(
          () => true,
          () => false,
        ),
      ),
    )
    const accepted = outcomes.filter((isAccepted) => isAccepted).length
    // Two threads that race for the last slot may both reject their client.
    assert.ok(accepted >= 2 && accepted <= 5, String(accepted))
    for (const socket of sockets) socket.destroy()
    await waitForEcho('free again')
  }
})

test('a port that another program holds is a conflict until it is free', async () => {
  const otherProgram = createServer().listen(port, host)
  await once(otherProgram, 'listening')
  const supervisor = await start()
  routeTo(supervisor, await tasks.echo())
  await eventually(() => assert.deepEqual(supervisor.portConflicts, [String(port)]))
  otherProgram.close()
  await waitForEcho('mine now')
  await eventually(() => assert.deepEqual(supervisor.portConflicts, []))
})

test('a task has drained when its last connection is gone, or at the deadline', async () => {
  const supervisor = await start()
  routeTo(supervisor, await tasks.echo())
  await waitForEcho('x')
  const client = tasks.client(host, port)
  client.write('x')
  await once(client, 'data')
  await supervisor.drain({ task: 'a', serviceId: 'web' }, 50)
  let hasDrained = false
  const drained = supervisor
    .drain({ task: 'a', serviceId: 'web' }, 60_000)
    .then(() => (hasDrained = true))
  await new Promise((resolve) => setTimeout(resolve, 100))
  assert.equal(hasDrained, false)
  client.end()
  await drained
  await supervisor.drain({ task: 'unknown', serviceId: 'web' }, 60_000)
})

test('SIGTERM to the ingress asks the daemon to stop too, and wakes idle workers', async () => {
  const supervisor = await start({ workers: 2 })
  routeTo(supervisor, await tasks.echo())
  await waitForEcho('x')
  const stopRequested = new Promise<void>((resolve) => supervisor.onStopRequested(resolve))
  const pid = supervisor.pid ?? 0
  // Let the idle workers block in the kernel.
  await new Promise((resolve) => setTimeout(resolve, 200))
  const signalledMs = performance.now()
  process.kill(pid, 'SIGTERM')
  await stopRequested
  await supervisor.stop({ leaveRunning: false })
  running = []
  await eventually(() => assert.equal(isAlive(pid), false))
  assert.ok(
    performance.now() - signalledMs < defaultShutdownTimeoutMs,
    'the ingress exited only at its shutdown timeout',
  )
})

test('a malformed control message closes its connection but does not stop the ingress', async () => {
  const supervisor = await start()
  routeTo(supervisor, await tasks.echo())
  await waitForEcho('x')
  const rawClient = connect(join(dataDir, 'ingress.sock'))
  rawClient.on('error', () => {})
  rawClient.write(Buffer.from('00000003', 'hex'))
  rawClient.write('{}}')
  await once(rawClient, 'close')
  await waitForEcho('still there')
})
