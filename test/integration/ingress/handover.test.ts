// Replaces real ingress processes under load. An ingress always has this build's version, so an
// upgrade is a daemon that claims another one.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { connect, createServer as createTcpServer, type AddressInfo, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  IngressSupervisor,
  type IngressSupervisorOptions,
} from '#node/ingress-control/ingress-supervisor.ts'
import { chooseIngressUser } from '#node/ingress-control/ingress-user.ts'
import { stopIngresses } from '#node/ingress-control/predecessors.ts'
import { IngressCounters } from '#node/usage/ingress-counters.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { buildTable, endpointOf, taskAt } from '#test/src/ingress/test-routes.ts'
import {
  connectResult,
  freePort,
  readAll,
  roundTrip,
  TestTasks,
  UdpClient,
} from '#test/src/ingress/test-tasks.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { get } from '#test/support/http.ts'
import { testEngine } from '#test/support/io/test-loop.ts'
import { OpenLoopLoad } from '#test/support/load/open-loop.ts'
import { useReleasedIngress } from '#test/support/package/released-ingress.ts'
import { supervisorOptions } from './supervisor-options.ts'

useReleasedIngress()

const cluster = new TestCluster()
const tasks = new TestTasks()
const root = mkdtempSync(join(tmpdir(), 'handover-'))
// All processes share one cache of compiled code, which halves the time of a start.
process.env['NODE_COMPILE_CACHE'] ??= join(root, 'compiled')
async function nodeAt(host: string) {
  const dataDir = mkdtempSync(join(root, 'node-'))
  const user = await chooseIngressUser({ ingressUser: null, dataDir })
  return { host, identity: await cluster.member(), dataDir, user }
}
const local = await nodeAt('127.0.0.1')
const peer = await nodeAt('127.0.0.2')
type TestNode = typeof local
const dataPathPort = await freePort()
const web = createServer((_, response) => response.end('ok')).listen(0, '127.0.0.1')
await once(web, 'listening')

/** The way to the peer's data path. While `isBlocked`, new connections fail, and open ones go on. */
const gate = { isBlocked: false, refused: 0 }
const gateServer = createTcpServer((socket) => {
  if (gate.isBlocked) {
    gate.refused += 1
    socket.destroy()
    return
  }
  const upstream = connect(dataPathPort, peer.host)
  for (const [from, to] of [
    [socket, upstream],
    [upstream, socket],
  ] as const) {
    from.on('error', () => to.destroy()).pipe(to)
  }
})
  .listen(0, peer.host)
  .unref()
await once(gateServer, 'listening')

const service = async (task: string, node: TestNode, address: string) => ({
  task,
  node,
  address,
  port: await freePort(),
})
const services = {
  web: await service('web', local, `127.0.0.1:${(web.address() as AddressInfo).port}`),
  near: await service('near', local, await tasks.echo()),
  other: await service('other', local, await tasks.echo()),
  far: await service('far', peer, await tasks.echo()),
  udp: await service('udp', local, (await tasks.datagramEcho('udp')).address),
}

function tableOf(self: TestNode): RouteTable {
  const other = self === local ? peer : local
  const otherPort = self === local ? (gateServer.address() as AddressInfo).port : dataPathPort
  const all = Object.values(services)
  const tables = all.map(({ task, node, port }) =>
    buildTable(self.identity.nodeId, {
      port,
      serviceId: task,
      protocol: task === 'udp' ? 'udp' : 'tcp',
      endpoints: [endpointOf(task, node.identity.nodeId)],
      options: { protocol: task === 'web' ? 'http' : 'tcp' },
    }),
  )
  return {
    ...buildTable(self.identity.nodeId, {
      port: 1,
      peers: [{ node: other.identity.nodeId, address: `${other.host}:${otherPort}` }],
      localTasks: all.filter(({ node }) => node === self).map((it) => taskAt(it.task, it.address)),
    }),
    listeners: tables.flatMap(({ listeners }) => listeners),
  }
}

const start = (node: TestNode, overrides: Partial<IngressSupervisorOptions> = {}) =>
  IngressSupervisor.start({
    ...supervisorOptions,
    dataDir: node.dataDir,
    user: node.user,
    listenAddr: node.host,
    publishAddr: node.host,
    dataPathPort,
    engine: testEngine,
    hangTimeoutMs: 600_000,
    ...overrides,
  })

function configure(supervisor: IngressSupervisor, node: TestNode): void {
  supervisor.setIdentity(node.identity)
  supervisor.setRoutes(tableOf(node))
}

let supervisor: IngressSupervisor
let peerSupervisor: IngressSupervisor
/** The first ingress, and a client that keeps it running until the last test. */
let oldest: number
let oldestClient: Socket

/** Replaces the local daemon. Returns the pid of the ingress that was active before. */
async function restart(overrides: Partial<IngressSupervisorOptions>): Promise<number> {
  const { pid } = supervisor
  assert.ok(pid !== null)
  await supervisor.stop({ leaveRunning: true })
  supervisor = await start(local, overrides)
  return pid
}

async function takeOver(): Promise<void> {
  configure(supervisor, local)
  await waitFor('the new ingress has taken over', () => !supervisor.isServing)
}

async function assertEchoes(socket: Socket): Promise<Socket> {
  socket.write('ping')
  const [reply] = await Promise.race([once(socket, 'data'), once(socket, 'end')])
  assert.equal(String(reply), 'ping')
  return socket
}

const openEcho = ({ host }: TestNode, { port }: { port: number }): Promise<Socket> =>
  eventually(() => assertEchoes(tasks.client(host, port)))

const webUrls = [local, peer].map(({ host }) => `http://${host}:${services.web.port}/`)
const isRunning = (pid: number): boolean => existsSync(`/proc/${pid}`)
const isSuspended = (pid: number): boolean =>
  readdirSync(`/proc/${pid}/task`).every((thread) =>
    /^State:\s+T/m.test(readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8')),
  )

before(async () => {
  peerSupervisor = await start(peer)
  // As root, the first handover is also one to another user, and the second is between confined ones.
  supervisor = await start(local, { user: null })
  configure(peerSupervisor, peer)
  configure(supervisor, local)
  for (const url of webUrls) await eventually(async () => assert.equal((await get(url)).body, 'ok'))
})

after(async () => {
  tasks.close()
  web.closeAllConnections()
  web.close()
  await Promise.all([supervisor, peerSupervisor].map((it) => it.stop({ leaveRunning: false })))
  rmSync(root, { recursive: true, force: true })
})

test('the successor accepts the clients in the queue of the old process', async () => {
  oldest = await restart({ version: 'next', workers: 2 })
  // Not through a tunnel, which the peer closes if this process is silent for long.
  oldestClient = await openEcho(local, services.other)
  process.kill(oldest, 'SIGSTOP')
  try {
    await waitFor('every thread has stopped', () => isSuspended(oldest))
    const queued = Array.from({ length: 16 }, () => tasks.client(local.host, services.other.port))
    await Promise.all(queued.map((socket) => once(socket, 'connect')))
    await takeOver()
    for (const socket of queued) assert.equal(await roundTrip(socket, 'queued'), 'queued')
  } finally {
    process.kill(oldest, 'SIGCONT')
  }
  await assertEchoes(oldestClient)
})

test('another upgrade and a restart under load fail no request and keep every connection', async () => {
  const held = [
    await openEcho(local, services.near),
    await openEcho(local, services.far),
    await openEcho(peer, services.near),
  ]
  const request = 'GET / HTTP/1.1\r\nHost: web\r\n\r\n'
  const idle = tasks.client(local.host, services.web.port)
  idle.write(request)
  await once(idle, 'data')
  const load = new OpenLoopLoad({
    urls: webUrls,
    periodMs: 20,
    keepAliveClients: 4,
    timeoutMs: 60_000,
  })
  try {
    const old = await restart({ version: 'next', workers: 2 })
    await takeOver()
    const active = await restart({ workers: 2 })
    configure(supervisor, local)
    assert.equal(supervisor.pid, active)
    assert.deepEqual(new Set(supervisor.predecessorPids), new Set([oldest, old]))
    for (const socket of held) await assertEchoes(socket)
    const response = readAll(idle)
    idle.write(request)
    assert.match(String(await response), /^HTTP\/1.1 200 .*connection: close/is)
    idle.end()
    const to = { host: local.host, port: services.udp.port }
    assert.equal(
      await new UdpClient(await tasks.datagramSocket(local.host), to).roundTrip('x'),
      'udp',
    )

    // A task's drain waits for the connections that the old process holds.
    let isDrained = false
    void supervisor
      .drain({ task: 'near', serviceId: 'near' }, 600_000)
      .then(() => (isDrained = true))
    const { sent } = load
    await waitFor('more requests were sent', () => load.sent > sent + 30)
    assert.equal(isDrained, false)
    for (const socket of held) assert.equal(await roundTrip(socket, 'last'), 'last')
    await waitFor('the task has drained', () => isDrained)
    // The peer and the clients leave the old process, although the load never pauses.
    await waitFor('the old ingress has exited', () => !supervisor.predecessorPids.includes(old))
  } finally {
    await load.end()
  }
  assert.deepEqual([load.failed, load.closedConnections], [[], []])
})

test('the counters have every request after a handover, and after a restart of the daemon', async () => {
  const visit = async (): Promise<void> => {
    const client = tasks.client(local.host, services.web.port)
    client.write('GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n')
    assert.match(String(await readAll(client)), /^HTTP\/1.1 200 /)
    client.end()
    await sleep(10)
  }
  // The last requests of the previous test end with the process that has served them.
  const loaded = await restart({ version: 'next', workers: 2 })
  await takeOver()
  await waitFor('the old ingress has exited', () => !supervisor.predecessorPids.includes(loaded))

  const old = await restart({ version: 'next', workers: 2 })
  const counters = new IngressCounters(systemClock)
  let counted = 0
  counters.onInterval(({ increases }) => (counted += increases.httpPorts[0]?.requests ?? 0))
  supervisor.onCounts((source, counts) => counters.record(source, counts))
  configure(supervisor, local)
  let sent = 0
  for (; supervisor.predecessorPids.includes(old); sent++) await visit()
  await eventually(() => assert.equal(counted, sent))

  // The series is idle now, and the next daemon must still get it.
  const { httpPorts } = supervisor.counts
  assert.ok(httpPorts?.[0]?.requests)
  await restart({ workers: 2 })
  configure(supervisor, local)
  await eventually(() => assert.deepEqual(supervisor.counts.httpPorts, httpPorts))
})

test('the old ingress serves and follows the routes until the new one reaches its peer', async () => {
  gate.isBlocked = true
  await restart({ version: 'after next', workers: 2 })
  const statuses = new Set<boolean>()
  supervisor.onPeerStatus((_node, isReachable) => statuses.add(isReachable))
  configure(supervisor, local)
  const table = tableOf(local)
  const other = table.listeners.find(({ serviceId }) => serviceId === 'other') ?? assert.fail()
  const added = { ...other, port: await freePort() }
  supervisor.setRoutes({ ...table, version: 2, listeners: [...table.listeners, added] })
  const echo = async (port: number): Promise<void> =>
    void (await assertEchoes(tasks.client(local.host, port))).destroy()
  await eventually(() => echo(added.port))
  await waitFor('the new ingress has dialled several times', () => gate.refused > 4)
  for (let client = 0; client < 20; client++) await echo(services.far.port)
  assert.deepEqual([supervisor.isHandingOver, [...statuses]], [true, [true]])
  gate.isBlocked = false
  while (supervisor.isHandingOver) await echo(services.far.port)
  await eventually(() => echo(added.port))
})

test('a stop ends the active ingress and the old ones', async () => {
  await assertEchoes(oldestClient)
  const pids = [oldest, supervisor.pid ?? assert.fail()]
  await supervisor.stop({ leaveRunning: true })
  const stopped = stopIngresses({ ...supervisorOptions, dataDir: local.dataDir })
  await waitFor('the port is closed', async () => {
    return (await connectResult(tasks.client(local.host, services.other.port))) === 'ECONNREFUSED'
  })
  oldestClient.destroy()
  await stopped
  await waitFor('both have exited', () => !pids.some(isRunning))
  assert.deepEqual(
    readdirSync(local.dataDir).filter((name) => name.endsWith('.sock')),
    [],
  )
})
