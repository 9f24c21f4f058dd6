import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { nodeId } from '../../../../mesh/base/ids.ts'
import { silentLog, type LogFields } from '../../../../mesh/base/log.ts'
import type { ControlServer } from '../../../../src/ingress/process/control-server.ts'
import type { WorkerEvents } from '../../../../src/ingress/process/worker-pool.ts'
import { aloneLimitMs, IngressMain } from '../../../../src/ingress/process/ingress-main.ts'
import { formatPort, type BindAddress } from '../../../../src/ingress/listener/bind-address.ts'
import type { BindProbe } from '../../../../src/ingress/listener/bind-manager.ts'
import type { ToWorker } from '../../../../src/ingress/process/worker-message.ts'
import { defaultIngressOptions } from '../../../../src/model/labels/ingress-options.ts'
import { diffRoutes } from '../../../../src/routing/route-delta.ts'
import type { ListenerConfig } from '../../../../src/routing/route-table.ts'
import type { FromIngress, BindState } from '../../../../src/wire/ingress-message.ts'
import { FakeClock } from '../../../support/fakes/fake-clock.ts'
import { tableOf } from '../test-routes.ts'

const self = nodeId('0'.repeat(25))
const dataPathPort = 4789
const settings = {
  listenAddr: '127.0.0.1',
  publishAddr: '127.0.0.1',
  dataPathPort,
  workers: null,
  engine: 'auto',
} as const

/** By port. */
let taken: Set<number>
/** Why those cannot be listened on. */
let takenCode: string
let probes = 0

const tryPlace: BindProbe = (place, { onFree, onFailed: onTaken }) => {
  probes += 1
  return clock.after(0, () => {
    if (taken.has(place.port)) onTaken(takenCode)
    else onFree()
  })
}

let clock: FakeClock
let local: string[]
let heard: ToWorker[]
let workers: WorkerEvents[]
let told: FromIngress[]
let hasFinished: boolean
let hasLoaded: boolean
let logged: LogFields[]
let written: LogFields[]
let ingress: IngressMain

beforeEach(() => {
  clock = new FakeClock()
  taken = new Set()
  takenCode = 'EADDRINUSE'
  local = ['127.0.0.1', '10.0.0.7', '::1', 'fd00::7']
  heard = []
  workers = []
  told = []
  hasFinished = false
  hasLoaded = false
  written = []
  logged = []
  start('127.0.0.1')
})

function start(publishAddr: string): void {
  create(publishAddr)
  const control = {
    send: (message: FromIngress) => told.push(message),
    stopListening: () => {},
  }
  ingress.serve(control as unknown as ControlServer)
}

function create(publishAddr: string): void {
  ingress = new IngressMain(
    {
      listenAddress: '127.0.0.1',
      dataPathPort,
      workers: 1,
      settings: { ...settings, publishAddr },
      version: '1',
      engine: 'node',
    },
    {
      tryPlace,
      localAddresses: () => local,
      clock,
      log: {
        ...silentLog,
        warn: (facts) => logged.push(facts),
        error: (facts) => logged.push(facts),
      },
      accessLog: async (lines) => void written.push(...lines),
      pid: 1,
      spawn: (events) => {
        workers.push(events)
        return { post: (message) => heard.push(message), terminate: () => {} }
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

/** Where the workers were told to listen, once the probes that are under way have answered. */
function places(): { listening: string[]; dataPath: boolean } {
  clock.advance(0)
  const open = new Set<string>()
  for (const { closed, opened } of heard.filter((message) => message.kind === 'ports')) {
    for (const place of closed) open.delete(nameOf(place))
    for (const place of opened) open.add(nameOf(place))
  }
  const listening = [...open].filter((name) => !name.endsWith(` ${dataPathPort}`))
  return { listening, dataPath: listening.length < open.size }
}

const nameOf = (place: BindAddress): string => `${place.host} ${formatPort(place)}`

/** One service on these ports. */
function publish(...listeners: Partial<ListenerConfig>[]): void {
  const table = tableOf(self, { port: 80 })
  const [web] = table.listeners
  assert.ok(web !== undefined)
  const published = listeners.map((listener) => ({ ...web, ...listener }))
  ingress.receive({ kind: 'routes', table: { ...table, listeners: published } })
}

test('a spare touches no port, and says when it could', () => {
  ingress.receive({ kind: 'shutdown', graceful: false })
  heard = []
  told = []
  hasLoaded = false
  create('127.0.0.1')
  workers.at(-1)?.onMessage({ kind: 'loaded', refusal: null })
  clock.advance(aloneLimitMs)
  assert.deepEqual(places(), { listening: [], dataPath: false })
  assert.deepEqual([hasLoaded, told, hasFinished], [true, [], true])
})

test('workers listen on what is free, and on the rest as soon as it is', () => {
  taken.add(81)
  publish({}, { port: 81 })
  assert.deepEqual(places(), { listening: ['127.0.0.1 80'], dataPath: true })
  clock.advance(5000)
  assert.deepEqual(places().listening, ['127.0.0.1 80'])
  taken.clear()
  clock.advance(1000)
  assert.deepEqual(places().listening, ['127.0.0.1 80', '127.0.0.1 81'])
  publish()
  assert.deepEqual(places(), { listening: [], dataPath: true })
})

test('thousands of ports are tried a few at a time, and each is told of once', () => {
  places()
  const ports = Array.from({ length: 2000 }, (_, at) => 10_000 + at)
  taken = new Set(ports.slice(1500))
  heard = []
  probes = 0
  publish(...ports.map((port) => ({ port })))
  assert.ok(probes <= 32, `${probes} at once`)
  assert.equal(places().listening.length, 1500)
  publish(...ports.slice(1).map((port) => ({ port })))
  const changes = heard.filter((message) => message.kind === 'ports')
  assert.equal(changes.flatMap(({ closed, opened }) => [...closed, ...opened]).length, 1501)
  const conflicts = told.filter((message) => message.kind === 'port-conflicts')
  assert.deepEqual(
    conflicts.map((each) => each.ports.length),
    [500],
  )
})

test('workers hear what has changed, and one that comes later the whole table', () => {
  const before = tableOf(self, { port: 80 })
  const after = tableOf(self, { port: 81 })
  ingress.receive({ kind: 'routes', table: before })
  const message = { kind: 'routes-changed', change: diffRoutes(before, after) } as const
  ingress.receive(message)
  assert.deepEqual(places().listening, ['127.0.0.1 81'])
  assert.ok(heard.includes(message))
  heard = []
  workers[0]?.onGone('it was killed')
  clock.advance(1000)
  assert.deepEqual(
    heard.find(({ kind }) => kind === 'routes'),
    { kind: 'routes', table: after },
  )
})

test('a port that a worker loses to somebody quicker is closed by all, and tried again', () => {
  publish({})
  assert.deepEqual(places().listening, ['127.0.0.1 80'])
  taken.add(80)
  const place = { protocol: 'tcp', host: '127.0.0.1', port: 80 } as const
  workers[0]?.onMessage({ kind: 'listen-failed', place, code: 'EADDRINUSE' })
  assert.deepEqual(places().listening, [])
  taken.clear()
  clock.advance(1000)
  assert.deepEqual(places().listening, ['127.0.0.1 80'])
})

test('a port that is not opened for want of descriptors is no conflict, and tried again', () => {
  taken.add(80)
  takenCode = 'EMFILE'
  publish({})
  clock.advance(1000)
  assert.deepEqual(places().listening, [])
  const conflicts = told.filter(({ kind }) => kind === 'port-conflicts')
  assert.deepEqual(conflicts, [])
  taken.clear()
  clock.advance(1000)
  assert.deepEqual(places().listening, ['127.0.0.1 80'])
})

test('chosen addresses are listened on, each once the machine has it', () => {
  taken.add(80)
  takenCode = 'EADDRNOTAVAIL'
  publish({ options: { ...defaultIngressOptions, listen: ['10.0.0.7', 'fd00::7'] } }, { port: 81 })
  assert.deepEqual(places().listening, ['127.0.0.1 81'])
  assert.deepEqual(
    told.filter(({ kind }) => kind === 'port-conflicts'),
    [],
  )
  taken.clear()
  clock.advance(1000)
  assert.deepEqual(places().listening.toSorted(), ['10.0.0.7 80', '127.0.0.1 81', 'fd00::7 80'])
})

test('TCP and UDP of one number are two ports', () => {
  publish({}, { protocol: 'udp' })
  assert.deepEqual(places().listening, ['127.0.0.1 80', '127.0.0.1 80/udp'])
})

test('a node that listens everywhere does so for IPv6 too, and for UDP on each address', () => {
  ingress.receive({ kind: 'shutdown', graceful: false })
  start('0.0.0.0')
  publish({}, { port: 53, protocol: 'udp' })
  const everywhere = ['127.0.0.1', '10.0.0.7', '::1', 'fd00::7'].map((host) => `${host} 53/udp`)
  assert.deepEqual(places().listening, [':: 80', ...everywhere])
  local = ['127.0.0.1', 'fd00::7']
  clock.advance(5000)
  assert.deepEqual(places().listening, [':: 80', '127.0.0.1 53/udp', 'fd00::7 53/udp'])
  local = ['127.0.0.1', '10.0.0.8']
  clock.advance(5000)
  assert.deepEqual(places().listening.toSorted(), [
    '0.0.0.0 80',
    '10.0.0.8 53/udp',
    '127.0.0.1 53/udp',
  ])
})

test('whoever greets it hears what it speaks to the kernel through', () => {
  ingress.receive({ kind: 'hello', version: '1' })
  assert.deepEqual(
    told.find(({ kind }) => kind === 'ready'),
    { kind: 'ready', version: '1', pid: 1, engine: 'node', settings },
  )
})

test('a worker without a ring is told of until its successor has one', () => {
  workers[0]?.onMessage({ kind: 'loaded', refusal: 'ENOMEM' })
  workers[0]?.onGone('it was killed')
  clock.advance(1000)
  workers[1]?.onMessage({ kind: 'loaded', refusal: null })
  const engines = told.flatMap((message) => (message.kind === 'ready' ? [message.engine] : []))
  assert.deepEqual(engines, ['node; node where a worker got no ring: ENOMEM', 'node'])
})

test('alone for ten minutes it ends; with a daemon it does not', () => {
  ingress.receive({ kind: 'hello', version: '1' })
  clock.advance(2 * aloneLimitMs)
  ingress.alone()
  clock.advance(aloneLimitMs - 1000)
  ingress.receive({ kind: 'hello', version: '1' })
  clock.advance(aloneLimitMs)
  assert.equal(heard.at(-1)?.kind, 'ports')
  ingress.alone()
  clock.advance(aloneLimitMs)
  assert.equal(heard.at(-1)?.kind, 'finish')
})

test('it ends with its last connection, or after ten seconds', () => {
  ingress.finish('a test said so')
  assert.equal(hasFinished, false)
  workers[0]?.onMessage({ kind: 'finished' })
  assert.equal(hasFinished, true)
})

test('connections that do not end are not waited for beyond ten seconds', () => {
  ingress.finish('a test said so')
  clock.advance(9999)
  assert.equal(hasFinished, false)
  clock.advance(1)
  assert.equal(hasFinished, true)
})

test('meshd knows how long the connections of its tasks may live', () => {
  ingress.finish('a signal')
  ingress.receive({ kind: 'shutdown', graceful: true, limitMs: 60_000 })
  clock.advance(59_999)
  assert.equal(hasFinished, false)
  clock.advance(1)
  assert.equal(hasFinished, true)
})

const acknowledged = (): boolean => heard.some(({ kind }) => kind === 'access-taken')

test('lines of the access log are written, and only then the thread may send more', async () => {
  const line = {
    ...{ startedAtMs: 0, requestId: 'r1', service: 'web', port: 80, client: '192.0.2.1' },
    ...{ method: 'GET', path: '/', status: 200, bytesIn: 0, bytesOut: 5, answeredAfterMs: 1 },
    ...{ durationMs: 2, task: 'a', taskNode: 'n1', isWhole: true },
  }
  workers[0]?.onMessage({ kind: 'access', batch: { lines: [line], dropped: 0 } })
  const { startedAtMs: _, ...facts } = line
  assert.deepEqual(written, [{ startedAt: '1970-01-01T00:00:00.000Z', ...facts }])
  assert.equal(acknowledged(), false)
  await new Promise((resolve) => void setImmediate(resolve))
  assert.equal(acknowledged(), true)
})

const toldPlaces = (): unknown[] =>
  told.flatMap((message) =>
    message.kind === 'places' ? [message.places.map(({ port, state }) => `${port} ${state}`)] : [],
  )

test('where it listens is told when that changes, once a second at most', () => {
  taken.add(81)
  publish({}, { port: 81 })
  clock.advance(0)
  clock.advance(1000)
  assert.deepEqual(toldPlaces(), [[`${dataPathPort} bound`, '80 bound', '81 taken']])
  taken.clear()
  clock.advance(5000)
  assert.deepEqual(toldPlaces().at(-1), [`${dataPathPort} bound`, '80 bound', '81 bound'])
  assert.ok(toldPlaces().length <= 3)
})

const lastPlaces = (): readonly BindState[] =>
  told.findLast((message) => message.kind === 'places')?.places.slice(1) ?? []
const lastConflicts = (): readonly string[] | undefined =>
  told.findLast((message) => message.kind === 'port-conflicts')?.ports

test('reports and logs the errno of a failed bind, again when it changes', () => {
  taken.add(80)
  takenCode = 'EACCES'
  publish({})
  clock.advance(2000)
  const place = { protocol: 'tcp', host: '127.0.0.1', port: 80 }
  assert.deepEqual(lastPlaces(), [{ ...place, state: 'failed', error: 'EACCES' }])
  assert.deepEqual(lastConflicts(), ['80'])
  assert.equal(logged.length, 1)
  assert.match(JSON.stringify(logged[0]), /"service":"web".*privileged.*CAP_NET_BIND_SERVICE/)
  takenCode = 'EADDRINUSE'
  clock.advance(2000)
  assert.deepEqual(lastPlaces(), [{ ...place, state: 'taken' }])
  assert.match(JSON.stringify(logged[1]), /another program listens/)
})

test('reports a publish address that the machine lacks, and keeps the data path', () => {
  ingress.receive({ kind: 'shutdown', graceful: false })
  start('192.0.2.1')
  taken.add(80)
  takenCode = 'EADDRNOTAVAIL'
  publish({})
  assert.deepEqual(places(), { listening: [], dataPath: true })
  assert.equal(lastPlaces()[0]?.error, 'EADDRNOTAVAIL')
})

test('binds no address that a wildcard of the same listen label covers', () => {
  const listen = ['10.0.0.7', '0.0.0.0', 'fd00::7']
  publish(
    { options: { ...defaultIngressOptions, listen } },
    { port: 81, options: { ...defaultIngressOptions, listen: [...listen, '::'] } },
  )
  assert.deepEqual(places().listening, ['0.0.0.0 80', 'fd00::7 80', ':: 81'])
})

test('keeps a listener with an error closed and reported, and opens the others', () => {
  publish({ error: 'invalid label' }, { port: 81 })
  assert.deepEqual(places().listening, ['127.0.0.1 81'])
  assert.deepEqual(lastConflicts(), ['80'])
  assert.deepEqual(logged, [{ service: 'web', port: '80', reason: 'invalid label' }])
  publish({}, { port: 81 })
  assert.deepEqual(places().listening.toSorted(), ['127.0.0.1 80', '127.0.0.1 81'])
  assert.deepEqual(lastConflicts(), [])
})

test('closes a listener that a worker cannot set up until its options change', () => {
  const options = { ...defaultIngressOptions, trust: ['nonsense'] }
  publish({ options }, { port: 81 })
  places()
  const [listener] = ingress.table?.listeners ?? []
  assert.ok(listener !== undefined)
  workers[0]?.onMessage({ kind: 'listener-failed', listener, error: 'it threw' })
  publish({ options }, { port: 81 })
  clock.advance(5000)
  assert.deepEqual(places().listening, ['127.0.0.1 81'])
  assert.equal(lastPlaces().find(({ state }) => state === 'invalid')?.error, 'it threw')
  publish({}, { port: 81 })
  assert.deepEqual(places().listening, ['127.0.0.1 81', '127.0.0.1 80'])
})
