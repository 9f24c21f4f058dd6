import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog, type LogFields } from '#mesh/base/log.ts'
import type { BindAddress } from '#ingress/listener/bind-address.ts'
import type { BindProbe } from '#ingress/listener/bind-manager.ts'
import type { ControlServer } from '#ingress/process/control-server.ts'
import { IngressMain, orphanTimeoutMs } from '#ingress/process/ingress-main.ts'
import { InheritedSockets } from '#ingress/process/inherited-sockets.ts'
import type { ToWorker } from '#ingress/process/worker-message.ts'
import type { WorkerEvents } from '#ingress/process/worker-pool.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import { diffRoutes } from '#wire/tables/route-delta.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'
import { controlRevision, type BindState, type FromIngress } from '#wire/ingress-message.ts'
import { formatPort } from '#wire/ingress-series.ts'
import { maxTakeoverWaitMs, type HeldAddress } from '#wire/ingress-handover.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { buildTable } from '../test-routes.ts'

const self = nodeId('0'.repeat(25))
const dataPathPort = 4789
const settings = {
  listenAddr: '127.0.0.1',
  publishAddr: '127.0.0.1',
  dataPathPort,
  workers: null,
  engine: 'auto',
} as const

/** The ports whose bind probe fails. */
let blockedPorts: Set<number>
/** The errno with which they fail. */
let bindErrno: string
let probes = 0
/** The hosts on which another program has port 53. */
let stubHosts: string[]

const probeBind: BindProbe = (address, { onFree, onFailed: onTaken }) => {
  probes += 1
  return clock.after(0, () => {
    const isAtStub = stubHosts.some((host) => [host, '::'].includes(address.host))
    if (blockedPorts.has(address.port) || (address.port === 53 && isAtStub)) onTaken(bindErrno)
    else onFree()
  })
}

let clock: FakeClock
let local: string[]
let toWorkers: ToWorker[]
let workers: WorkerEvents[]
let toDaemon: FromIngress[]
let hasFinished: boolean
let hasLoaded: boolean
let logged: LogFields[]
let written: LogFields[]
let ingress: IngressMain

beforeEach(() => {
  clock = new FakeClock()
  blockedPorts = new Set()
  stubHosts = []
  bindErrno = 'EADDRINUSE'
  local = ['127.0.0.1', '10.0.0.7', '::1', 'fd00::7']
  toWorkers = []
  workers = []
  toDaemon = []
  hasFinished = false
  hasLoaded = false
  written = []
  logged = []
  start('127.0.0.1')
})

function start(publishAddr: string, inherited: HeldAddress[] | null = null): void {
  create(publishAddr)
  const control = {
    send: (message: FromIngress) => toDaemon.push(message),
    stopListening: () => {},
  }
  ingress.serve(control as unknown as ControlServer, inherited)
}

function create(publishAddr: string): void {
  ingress = new IngressMain(
    {
      workers: 1,
      settings: { ...settings, publishAddr },
      version: '1',
      engine: 'io_uring',
    },
    {
      probeBind,
      dns: { setNetworks: () => {}, counts: {}, retire: async () => {} },
      inherited: new InheritedSockets(),
      sockets: () => [],
      localAddresses: () => local,
      addressEvents: () => null,
      clock,
      log: {
        ...silentLog,
        warn: (fields) => logged.push(fields),
        error: (fields) => logged.push(fields),
      },
      accessLog: async (lines) => void written.push(...lines),
      pid: 1,
      spawn: (events) => {
        workers.push(events)
        return { post: (message) => toWorkers.push(message), terminate: () => {} }
      },
      onLoaded: () => {
        hasLoaded = true
      },
      onFinished: () => {
        hasFinished = true
      },
    },
  )
}

afterEach(() => ingress.receive({ kind: 'shutdown', graceful: false }))

/** Completes pending probes, and returns the addresses that the workers must listen on. */
function boundAddresses(): { listening: string[]; dataPath: boolean } {
  clock.advance(0)
  const open = new Set<string>()
  for (const { closed, opened } of toWorkers.filter((message) => message.kind === 'ports')) {
    for (const address of closed) open.delete(nameOf(address))
    for (const address of opened) open.add(nameOf(address))
  }
  const listening = [...open].filter((name) => !name.endsWith(` ${dataPathPort}`))
  return { listening, dataPath: listening.length < open.size }
}

const nameOf = (address: BindAddress): string => `${address.host} ${formatPort(address)}`

/** Sends a route table with one listener for each argument. The default is TCP port 80. */
function publish(...listeners: Partial<ListenerConfig>[]): void {
  const table = buildTable(self, { port: 80 })
  const [web] = table.listeners
  assert.ok(web !== undefined)
  const published = listeners.map((listener) => ({ ...web, ...listener }))
  ingress.receive({ kind: 'routes', table: { ...table, listeners: published } })
}

test('a standby binds no port, and reports when it has loaded', () => {
  ingress.receive({ kind: 'shutdown', graceful: false })
  toWorkers = []
  toDaemon = []
  hasLoaded = false
  create('127.0.0.1')
  workers.at(-1)?.onMessage({ kind: 'loaded', fallbackReason: null })
  clock.advance(orphanTimeoutMs)
  assert.deepEqual(boundAddresses(), { listening: [], dataPath: false })
  assert.deepEqual([hasLoaded, toDaemon, hasFinished], [true, [], true])
})

test('binds the free ports at once, and each other port as soon as it is free', () => {
  blockedPorts.add(81)
  publish({}, { port: 81 })
  assert.deepEqual(boundAddresses(), { listening: ['127.0.0.1 80'], dataPath: true })
  clock.advance(5000)
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 80'])
  blockedPorts.clear()
  clock.advance(1000)
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 80', '127.0.0.1 81'])
  publish()
  assert.deepEqual(boundAddresses(), { listening: [], dataPath: true })
})

test('probes thousands of ports a few at a time, and announces each change once', () => {
  boundAddresses()
  const ports = Array.from({ length: 2000 }, (_, at) => 10_000 + at)
  blockedPorts = new Set(ports.slice(1500))
  toWorkers = []
  probes = 0
  publish(...ports.map((port) => ({ port })))
  assert.ok(probes <= 32, `${probes} at once`)
  assert.equal(boundAddresses().listening.length, 1500)
  publish(...ports.slice(1).map((port) => ({ port })))
  const changes = toWorkers.filter((message) => message.kind === 'ports')
  assert.equal(changes.flatMap(({ closed, opened }) => [...closed, ...opened]).length, 1501)
  const conflicts = toDaemon.filter((message) => message.kind === 'port-conflicts')
  assert.deepEqual(
    conflicts.map((each) => each.ports.length),
    [500],
  )
})

test('sends running workers the delta, and a new worker the whole table', () => {
  const before = buildTable(self, { port: 80 })
  const after = buildTable(self, { port: 81 })
  ingress.receive({ kind: 'routes', table: before })
  const message = { kind: 'routes-changed', change: diffRoutes(before, after) } as const
  ingress.receive(message)
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 81'])
  assert.ok(toWorkers.includes(message))
  toWorkers = []
  workers[0]?.onExit('it was killed')
  clock.advance(1000)
  assert.deepEqual(
    toWorkers.find(({ kind }) => kind === 'routes'),
    { kind: 'routes', table: after },
  )
})

test('closes a port in all workers and retries it when one worker fails to bind it', () => {
  publish({})
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 80'])
  blockedPorts.add(80)
  const address = { protocol: 'tcp', host: '127.0.0.1', port: 80 } as const
  workers[0]?.onMessage({ kind: 'listen-failed', address, code: 'EADDRINUSE' })
  assert.deepEqual(boundAddresses().listening, [])
  blockedPorts.clear()
  clock.advance(1000)
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 80'])
})

test('retries a port after EMFILE and does not report it as a conflict', () => {
  blockedPorts.add(80)
  bindErrno = 'EMFILE'
  publish({})
  clock.advance(1000)
  assert.deepEqual(boundAddresses().listening, [])
  const conflicts = toDaemon.filter(({ kind }) => kind === 'port-conflicts')
  assert.deepEqual(conflicts, [])
  blockedPorts.clear()
  clock.advance(1000)
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 80'])
})

test('binds each address of a listen label once the machine has it', () => {
  blockedPorts.add(80)
  bindErrno = 'EADDRNOTAVAIL'
  publish({ options: { ...defaultIngressOptions, listen: ['10.0.0.7', 'fd00::7'] } }, { port: 81 })
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 81'])
  assert.deepEqual(
    toDaemon.filter(({ kind }) => kind === 'port-conflicts'),
    [],
  )
  blockedPorts.clear()
  clock.advance(1000)
  assert.deepEqual(boundAddresses().listening.toSorted(), [
    '10.0.0.7 80',
    '127.0.0.1 81',
    'fd00::7 80',
  ])
})

test('binds TCP and UDP with the same number as two ports', () => {
  publish({}, { protocol: 'udp' })
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 80', '127.0.0.1 80/udp'])
})

test('binds the wildcard as dual-stack TCP, and UDP on each local address', () => {
  ingress.receive({ kind: 'shutdown', graceful: false })
  start('0.0.0.0')
  publish({}, { port: 53, protocol: 'udp' })
  const everywhere = ['127.0.0.1', '10.0.0.7', '::1', 'fd00::7'].map((host) => `${host} 53/udp`)
  assert.deepEqual(boundAddresses().listening, [':: 80', ...everywhere])
  local = ['127.0.0.1', 'fd00::7']
  clock.advance(5000)
  assert.deepEqual(boundAddresses().listening, [':: 80', '127.0.0.1 53/udp', 'fd00::7 53/udp'])
  local = ['127.0.0.1', '10.0.0.8']
  clock.advance(5000)
  assert.deepEqual(boundAddresses().listening.toSorted(), [
    '0.0.0.0 80',
    '10.0.0.8 53/udp',
    '127.0.0.1 53/udp',
  ])
})

test('replies to hello with its version, pid, engine and settings', () => {
  ingress.receive({ kind: 'hello', version: '1' })
  assert.deepEqual(
    toDaemon.find(({ kind }) => kind === 'ready'),
    {
      kind: 'ready',
      version: '1',
      revision: controlRevision,
      sockets: [],
      isRetired: false,
      pid: 1,
      engine: 'io_uring',
      settings,
    },
  )
})

test("reports a worker's engine fallback until its successor has io_uring", () => {
  workers[0]?.onMessage({ kind: 'loaded', fallbackReason: 'ENOMEM' })
  workers[0]?.onExit('it was killed')
  clock.advance(1000)
  workers[1]?.onMessage({ kind: 'loaded', fallbackReason: null })
  const engines = toDaemon.flatMap((message) => (message.kind === 'ready' ? [message.engine] : []))
  assert.deepEqual(engines, ['io_uring; a worker fell back to epoll: ENOMEM', 'io_uring'])
})

test('shuts down after ten minutes without a daemon, and never while one is connected', () => {
  ingress.receive({ kind: 'hello', version: '1' })
  clock.advance(2 * orphanTimeoutMs)
  ingress.onDaemonDisconnect()
  clock.advance(orphanTimeoutMs - 1000)
  ingress.receive({ kind: 'hello', version: '1' })
  clock.advance(orphanTimeoutMs)
  assert.equal(toWorkers.at(-1)?.kind, 'ports')
  ingress.onDaemonDisconnect()
  clock.advance(orphanTimeoutMs)
  assert.equal(toWorkers.at(-1)?.kind, 'finish')
})

test('a shutdown tells the daemon and the workers without waiting for a worker or a timer', () => {
  ingress.shutDown('a signal')
  assert.equal(toDaemon.at(-1)?.kind, 'stopping')
  assert.equal(toWorkers.at(-1)?.kind, 'finish')
})

test('a shutdown completes when the last connection has closed', () => {
  ingress.shutDown('test')
  assert.equal(hasFinished, false)
  workers[0]?.onMessage({ kind: 'finished' })
  assert.equal(hasFinished, true)
})

test('a shutdown waits at most ten seconds for open connections', () => {
  ingress.shutDown('test')
  clock.advance(9999)
  assert.equal(hasFinished, false)
  clock.advance(1)
  assert.equal(hasFinished, true)
})

test('the daemon can extend the timeout of a shutdown that a signal began', () => {
  ingress.shutDown('a signal')
  ingress.receive({ kind: 'shutdown', graceful: true, limitMs: 60_000 })
  clock.advance(59_999)
  assert.equal(hasFinished, false)
  clock.advance(1)
  assert.equal(hasFinished, true)
})

const isAcknowledged = (): boolean => toWorkers.some(({ kind }) => kind === 'access-taken')

test('acknowledges an access log batch only after it is written', async () => {
  const line = {
    startedAtMs: 0,
    requestId: 'r1',
    service: 'web',
    port: 80,
    client: '192.0.2.1',
    method: 'GET',
    path: '/',
    status: 200,
    bytesIn: 0,
    bytesOut: 5,
    waitMs: 0,
    timeToHeadersMs: 1,
    durationMs: 2,
    task: 'a',
    taskNode: 'n1',
    isComplete: true,
  }
  workers[0]?.onMessage({ kind: 'access', batch: { lines: [line], dropped: 0 } })
  const { startedAtMs: _, ...fields } = line
  assert.deepEqual(written, [{ startedAt: '1970-01-01T00:00:00.000Z', ...fields }])
  assert.equal(isAcknowledged(), false)
  await new Promise((resolve) => void setImmediate(resolve))
  assert.equal(isAcknowledged(), true)
})

const sentBindStates = (): unknown[] =>
  toDaemon.flatMap((message) =>
    message.kind === 'bind-states'
      ? [message.states.map(({ port, state }) => `${port} ${state}`)]
      : [],
  )

test('reports bind states when they change, at most once a second', () => {
  blockedPorts.add(81)
  publish({}, { port: 81 })
  clock.advance(0)
  clock.advance(1000)
  assert.deepEqual(sentBindStates(), [[`${dataPathPort} bound`, '80 bound', '81 taken']])
  blockedPorts.clear()
  clock.advance(5000)
  assert.deepEqual(sentBindStates().at(-1), [`${dataPathPort} bound`, '80 bound', '81 bound'])
  assert.ok(sentBindStates().length <= 3)
})

const lastBindStates = (): readonly BindState[] =>
  toDaemon.findLast((message) => message.kind === 'bind-states')?.states.slice(1) ?? []
const lastConflicts = (): readonly string[] | undefined =>
  toDaemon.findLast((message) => message.kind === 'port-conflicts')?.ports

test('reports and logs the errno of a failed bind, again when it changes', () => {
  blockedPorts.add(80)
  bindErrno = 'EACCES'
  publish({})
  clock.advance(2000)
  const address = { protocol: 'tcp', host: '127.0.0.1', port: 80 }
  assert.deepEqual(lastBindStates(), [{ ...address, state: 'failed', error: 'EACCES' }])
  assert.deepEqual(lastConflicts(), ['80'])
  assert.equal(logged.length, 1)
  assert.match(JSON.stringify(logged[0]), /"service":"web".*privileged.*CAP_NET_BIND_SERVICE/)
  bindErrno = 'EADDRINUSE'
  clock.advance(2000)
  assert.deepEqual(lastBindStates(), [{ ...address, state: 'taken' }])
  assert.match(JSON.stringify(logged[1]), /another program listens/)
})

test('reports a publish address that the machine lacks, and keeps the data path', () => {
  ingress.receive({ kind: 'shutdown', graceful: false })
  start('192.0.2.1')
  blockedPorts.add(80)
  bindErrno = 'EADDRNOTAVAIL'
  publish({})
  assert.deepEqual(boundAddresses(), { listening: [], dataPath: true })
  assert.equal(lastBindStates()[0]?.error, 'EADDRNOTAVAIL')
})

test('binds no address that a wildcard of the same listen label covers', () => {
  ingress.receive({ kind: 'shutdown', graceful: false })
  start('0.0.0.0')
  const listen = ['10.0.0.7', '0.0.0.0', 'fd00::7']
  publish(
    { options: { ...defaultIngressOptions, listen } },
    { port: 81, options: { ...defaultIngressOptions, listen: [...listen, '::'] } },
  )
  assert.deepEqual(boundAddresses().listening, ['0.0.0.0 80', 'fd00::7 80', ':: 81'])
})

test('keeps a listener with an error closed and reported, and opens the others', () => {
  publish({ error: 'invalid label' }, { port: 81 })
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 81'])
  assert.deepEqual(lastConflicts(), ['80'])
  assert.deepEqual(logged, [{ service: 'web', port: '80', reason: 'invalid label' }])
  publish({}, { port: 81 })
  assert.deepEqual(boundAddresses().listening.toSorted(), ['127.0.0.1 80', '127.0.0.1 81'])
  assert.deepEqual(lastConflicts(), [])
})

test('closes a listener that a worker cannot set up until its options change', () => {
  const options = { ...defaultIngressOptions, trust: ['nonsense'] }
  publish({ options }, { port: 81 })
  boundAddresses()
  const [listener] = ingress.table?.listeners ?? []
  assert.ok(listener !== undefined)
  workers[0]?.onMessage({ kind: 'listener-failed', listener, error: 'it threw' })
  publish({ options }, { port: 81 })
  clock.advance(5000)
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 81'])
  assert.equal(lastBindStates().find(({ state }) => state === 'invalid')?.error, 'it threw')
  publish({}, { port: 81 })
  assert.deepEqual(boundAddresses().listening, ['127.0.0.1 81', '127.0.0.1 80'])
})

const hasTakenOver = (): boolean => toDaemon.some(({ kind }) => kind === 'taken-over')

test('a successor opens nothing before it has routes and certificates, and then takes over', () => {
  ingress.receive({ kind: 'shutdown', graceful: false })
  toWorkers = []
  blockedPorts = new Set([80, dataPathPort])
  const held = { protocol: 'tcp', host: '127.0.0.1' } as const
  start(
    '127.0.0.1',
    [80, dataPathPort].map((port) => ({ ...held, port, fds: [] })),
  )
  const table = { ...buildTable(self, { port: 80 }), edge: {} as never }
  ingress.receive({ kind: 'routes', table })
  clock.advance(5000)
  assert.deepEqual(boundAddresses(), { listening: [], dataPath: false })
  const keys = { ticketKeys: [], defaultCertificate: { chainPem: '', keyPem: '' } }
  const credentials = { ...keys, certificates: [], httpChallenges: [], alpnChallenges: [] }
  ingress.receive({ kind: 'edge-credentials', version: 1, credentials })
  const { listening, dataPath } = boundAddresses()
  assert.deepEqual([listening.length, dataPath], [1, true])
  clock.advance(5000)
  assert.equal(hasTakenOver(), false)
  assert.equal(toWorkers.at(-1)?.kind, 'sync')
  workers.at(-1)?.onMessage({ kind: 'synced' })
  clock.advance(1000)
  assert.equal(hasTakenOver(), true)
})

const near = nodeId('a'.repeat(25))
const behindNat = nodeId('b'.repeat(25))
const down = nodeId('c'.repeat(25))
const removed = nodeId('d'.repeat(25))
const reach = {
  kind: 'predecessor',
  peers: [near, removed],
  hasNetworks: false,
} as const

function startSuccessor(): void {
  ingress.receive({ kind: 'shutdown', graceful: false })
  toWorkers = []
  start('127.0.0.1', [])
  ingress.receive(reach)
  const peers = [near, behindNat, down].map((node) => ({ node, address: '10.0.0.2:4789' }))
  ingress.receive({ kind: 'routes', table: buildTable(self, { port: 80, peers }) })
}

const hasOpened = (): boolean => boundAddresses().dataPath

test('a successor opens ports and networks only when it has the peers and networks of its predecessor', () => {
  startSuccessor()
  const table = { version: 1, catalogIndex: 1, self, networks: [] }
  const steps = [
    () => ingress.receive({ ...reach, hasNetworks: true }),
    () => workers.at(-1)?.onMessage({ kind: 'peer-status', node: near, isReachable: true }),
    () => ingress.receive({ kind: 'networks', table }),
  ]
  for (const step of steps) {
    clock.advance(10_000)
    assert.deepEqual(
      toWorkers.map(({ kind }) => kind),
      ['routes'],
    )
    step()
  }
  clock.advance(1000)
  assert.deepEqual([hasOpened(), toWorkers.some(({ kind }) => kind === 'networks')], [true, true])
})

test('a successor stops waiting for a peer that the predecessor loses, and at the time limit', () => {
  startSuccessor()
  ingress.receive({ ...reach, peers: [] })
  clock.advance(1000)
  assert.deepEqual([hasOpened(), logged], [true, []])
  startSuccessor()
  clock.advance(maxTakeoverWaitMs - 1000)
  assert.equal(hasOpened(), false)
  clock.advance(2000)
  assert.deepEqual([hasOpened(), logged], [true, [{ missingPeers: near, lacksNetworks: false }]])
})

test('a retired ingress opens no port, and shuts down at the handover timeout', () => {
  ingress.receive({ kind: 'hello', version: '2' })
  ingress.receive({ kind: 'retire', limitMs: 3_600_000 })
  toWorkers = []
  ingress.receive({ kind: 'routes', table: buildTable(self, { port: 80 }) })
  clock.advance(3_599_000)
  assert.deepEqual([toWorkers.map(({ kind }) => kind), hasFinished], [['routes'], false])
  clock.advance(1000)
  assert.deepEqual([toWorkers.at(-1), hasFinished], [{ kind: 'finish' }, false])
  clock.advance(10_000)
  assert.equal(hasFinished, true)
})

function restartOnAllAddresses(): void {
  ingress.receive({ kind: 'shutdown', graceful: false })
  toWorkers = []
  start('0.0.0.0')
}

test('a TCP port that another program has on one address is bound on the others', () => {
  restartOnAllAddresses()
  stubHosts = ['127.0.0.53']
  publish({}, { port: 53 })
  const onLocal = (): string[] => [':: 80', ...local.map((host) => `${host} 53`)]
  assert.deepEqual(boundAddresses().listening, onLocal())
  // The address of a stub resolver that restarts is not taken from it.
  stubHosts = []
  local = [...local, '10.0.0.8']
  clock.advance(2000)
  assert.deepEqual(boundAddresses().listening, onLocal())
  assert.deepEqual(lastConflicts() ?? [], [])
  assert.equal(lastBindStates().filter(({ isFallback }) => isFallback).length, local.length)
  publish({})
  publish({}, { port: 53 })
  assert.deepEqual(boundAddresses().listening, [':: 80', ':: 53'])
})

test("a port that is taken on one of the node's addresses is a conflict on that one", () => {
  restartOnAllAddresses()
  stubHosts = ['127.0.0.1']
  publish({ port: 53 })
  assert.deepEqual(boundAddresses().listening, ['10.0.0.7 53', '::1 53', 'fd00::7 53'])
  assert.deepEqual(lastConflicts(), ['53'])
})

test('a port that is taken on all addresses gets the wildcard when it is free', () => {
  restartOnAllAddresses()
  blockedPorts.add(80)
  publish({})
  clock.advance(2000)
  assert.deepEqual(boundAddresses().listening, [])
  blockedPorts.clear()
  clock.advance(1000)
  assert.deepEqual(boundAddresses().listening, [':: 80'])
})

for (const [outcome, heldMs, listening] of [
  ['gets the wildcard if IPv6 follows soon', 2000, [':: 53']],
  [
    'is bound on each address otherwise',
    10_000,
    ['10.0.0.7 53', '127.0.0.1 53', '::1 53', 'fd00::7 53'],
  ],
] as const) {
  test(`a port that another program releases for IPv4 ${outcome}`, () => {
    restartOnAllAddresses()
    blockedPorts.add(53)
    publish({ port: 53 })
    clock.advance(1000)

    blockedPorts.clear()
    stubHosts = ['::1', 'fd00::7']
    clock.advance(heldMs)
    stubHosts = []
    clock.advance(1000)
    assert.deepEqual(boundAddresses().listening.toSorted(), listening)
  })
}
