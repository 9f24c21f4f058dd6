import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import {
  WorkerPool,
  type WorkerPoolOptions,
  type WorkerEvents,
} from '#ingress/process/worker-pool.ts'
import type { FromWorker, ToWorker } from '#ingress/process/worker-message.ts'
import { noDatagramDrops } from '#wire/ingress-series.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { buildTable, taskAt } from '../test-routes.ts'

const self = nodeId('0'.repeat(25))
const peer = nodeId('1'.repeat(25))

/** A worker thread that records the pool's messages and emits what the test chooses. */
class FakeWorker {
  readonly received: ToWorker[] = []
  readonly events: WorkerEvents
  isTerminated = false

  constructor(events: WorkerEvents) {
    this.events = events
  }

  emit(message: FromWorker): void {
    this.events.onMessage(message)
  }

  kinds(): string[] {
    return this.received.map((message) => message.kind)
  }
}

let clock: FakeClock
let workers: FakeWorker[]
let events: unknown[][]
let pool: WorkerPool

beforeEach(() => {
  clock = new FakeClock()
  workers = []
  events = []
  pool = new WorkerPool(options())
  pool.growTo(Infinity)
})

function options(): WorkerPoolOptions {
  return {
    size: 2,
    clock,
    log: silentLog,
    spawn: (events) => {
      const worker = new FakeWorker(events)
      workers.push(worker)
      return {
        post: (message) => worker.received.push(message),
        terminate: () => {
          worker.isTerminated = true
        },
      }
    },
    events: {
      onLoaded: (fallbackReason) => events.push(['loaded', fallbackReason]),
      onReport: (report) => {
        if (report.kind === 'applied') events.push(['applied', report.version])
        if (report.kind === 'edge-credentials-applied') events.push(['credentials', report.version])
        if (report.kind === 'peer-status') events.push(['peer', report.node, report.isReachable])
        if (report.kind === 'open-connections') events.push(['open', report.task, report.open])
      },
      onListenFailed: (port, code) => events.push(['listen-failed', port, code]),
      onListenerFailed: () => {},
      onAccess: async ({ lines }) => void events.push(['access', lines.length]),
      onWarning: (message) => events.push(['warning', message]),
      onFinished: () => events.push(['finished']),
    },
  }
}

function worker(at: number): FakeWorker {
  const found = workers[at]
  assert.ok(found !== undefined, `worker ${at}`)
  return found
}

const web = { protocol: 'tcp', host: '127.0.0.1', port: 80 } as const
const dataPath = { ...web, port: 4789 }

test('starts with one worker, and starts the others on request', () => {
  const standby = new WorkerPool(options())
  assert.equal(workers.length, 3)
  worker(2).emit({ kind: 'loaded', fallbackReason: null })
  assert.deepEqual(events, [['loaded', null]])
  standby.growTo(Infinity)
  standby.growTo(Infinity)
  assert.equal(workers.length, 4)
})

/** Replaces the pool by one of up to five workers, whose first has loaded and listens on `web`. */
function startSmallPool(): void {
  workers = []
  pool = new WorkerPool({ ...options(), size: 5 })
  pool.changeAddresses({ closed: [], opened: [web] })
  load(0)
}
const load = (at: number): void => worker(at).emit({ kind: 'loaded', fallbackReason: null })
const reportLoad = (utilization: number, connections = 0): void => {
  for (const each of workers.slice()) each.emit({ kind: 'load', utilization, connections })
}

test('load doubles the workers up to the limit, and they listen once they have loaded', () => {
  startSmallPool()
  reportLoad(0.1)
  assert.equal(workers.length, 1)
  reportLoad(0.9)
  worker(0).emit({ kind: 'load', utilization: 1, connections: 0 })
  pool.changeAddresses({ closed: [], opened: [dataPath] })
  assert.equal(workers.length, 2)
  assert.deepEqual(worker(1).kinds(), [])
  load(1)
  assert.deepEqual(worker(1).received, [{ kind: 'ports', closed: [], opened: [web, dataPath] }])
  clock.advance(1000)
  assert.equal(worker(0).kinds().at(-1), 'rebalance')
  reportLoad(0.9)
  assert.equal(workers.length, 4)
  for (const at of [2, 3]) load(at)
  reportLoad(0.9)
  load(4)
  reportLoad(0.9)
  reportLoad(0)
  assert.equal(workers.filter(({ isTerminated }) => !isTerminated).length, 5)
})

test('many idle connections add workers too', () => {
  startSmallPool()
  reportLoad(0, 1000)
  assert.equal(workers.length, 1)
  reportLoad(0, 6000)
  assert.equal(workers.length, 2)
})

test('no socket is added while the process may be replaced, or after it has retired', () => {
  startSmallPool()
  reportLoad(0.9)
  pool.pauseGrowth()
  load(1)
  assert.deepEqual(worker(1).kinds(), [])
  pool.setRoutes(buildTable(self, { port: 80 }))
  assert.deepEqual(worker(1).kinds(), ['routes', 'ports'])
  pool.finish('retire')
  reportLoad(0.9)
  assert.equal(workers.length, 2)
})

test('an added worker listens only once it has found the detours that the others take', () => {
  startSmallPool()
  const status = { kind: 'peer-status', node: self, isReachable: true, relay: self } as const
  worker(0).emit(status)
  reportLoad(0.9)
  load(1)
  assert.deepEqual(worker(1).kinds(), [])
  worker(1).emit(status)
  assert.deepEqual(worker(1).kinds(), ['ports'])
})

test('a UDP port starts all workers', () => {
  startSmallPool()
  pool.setRoutes(buildTable(self, { port: 53, protocol: 'udp' }))
  assert.equal(workers.length, 5)
  assert.deepEqual(worker(4).kinds(), ['routes', 'ports'])
})

test('a table counts as applied once every worker has applied it', () => {
  const { version } = buildTable(self, { port: 80 })
  worker(0).emit({ kind: 'applied', version })
  assert.deepEqual(events, [])
  worker(1).emit({ kind: 'applied', version })
  assert.deepEqual(events, [['applied', version]])
})

test('credentials count as applied once every worker has them, also a successor', () => {
  pool.setEdgeCredentials({ kind: 'edge-credentials', version: 7, credentials: null })
  worker(0).emit({ kind: 'edge-credentials-applied', version: 7 })
  worker(1).events.onExit('crashed')
  clock.advance(1000)
  assert.deepEqual(events, [])
  assert.equal(worker(2).kinds()[0], 'edge-credentials')
  worker(2).emit({ kind: 'edge-credentials-applied', version: 7 })
  assert.deepEqual(events, [['credentials', 7]])
})

test('replaces a dead worker and sends its successor the current state', () => {
  const table = buildTable(self, { port: 80, localTasks: [taskAt('a', '127.0.0.1:1')] })
  pool.setRoutes(table)
  const removed = { ...web, port: 81 }
  pool.changeAddresses({ closed: [], opened: [web, removed] })
  pool.changeAddresses({ closed: [removed], opened: [dataPath] })
  pool.drain('a')
  worker(0).events.onExit('a bug')
  assert.equal(workers.length, 2)
  clock.advance(50)
  assert.deepEqual(worker(2).kinds(), ['routes', 'drain', 'ports'])
  assert.deepEqual(worker(2).received[2], { kind: 'ports', closed: [], opened: [web, dataPath] })
})

test('backs off to one respawn a second when a worker keeps dying', () => {
  let dead = workers.length - 1
  for (let tenth = 0; tenth < 200; tenth++) {
    if (workers.length > dead) {
      dead = workers.length
      workers.at(-1)?.events.onExit('a bug')
    }
    clock.advance(100)
  }
  assert.ok(workers.length > 20 && workers.length < 30, `${workers.length} workers`)
})

test('terminates a silent worker, but not one that reports or is still loading', () => {
  const counts = { ports: [], tasks: [], http: [], httpTasks: [], peers: [] }
  const third = new WorkerPool(options())
  const first = worker(0)
  const second = worker(1)
  const loading = worker(2)
  first.emit({ kind: 'loaded', fallbackReason: null })
  second.emit({ kind: 'loaded', fallbackReason: null })
  for (let at = 0; at < 60; at++) {
    if (at < 10) first.emit({ kind: 'counters', counts })
    second.emit({ kind: 'counters', counts })
    clock.advance(1000)
    assert.equal(first.isTerminated, at >= 23)
  }
  assert.deepEqual([second.isTerminated, loading.isTerminated], [false, false])
  third.terminate()
})

test('retries a worker whose thread cannot be created, and finishes without it', () => {
  const { spawn, ...rest } = options()
  let tries = 0
  const threadless = new WorkerPool({
    ...rest,
    spawn: (events) => {
      tries += 1
      const handle = spawn(events)
      events.onExit('no thread')
      return handle
    },
  })
  clock.advance(50)
  assert.equal(tries, 2)
  threadless.finish()
  assert.deepEqual(events, [['finished']])
})

test("sums a draining task's connections only once every worker has reported", () => {
  pool.setRoutes(buildTable(self, { port: 80, localTasks: [taskAt('a', '127.0.0.1:1')] }))
  pool.drain('a')
  worker(0).emit({ kind: 'open-connections', task: 'a', open: 0 })
  assert.deepEqual(events, [])
  worker(1).emit({ kind: 'open-connections', task: 'a', open: 3 })
  worker(1).emit({ kind: 'open-connections', task: 'a', open: 0 })
  assert.deepEqual(events, [
    ['open', 'a', 3],
    ['open', 'a', 0],
  ])
})

test("counts a dead worker's connections as closed", () => {
  pool.drain('a')
  worker(0).emit({ kind: 'open-connections', task: 'a', open: 2 })
  worker(1).emit({ kind: 'open-connections', task: 'a', open: 0 })
  worker(0).events.onExit('a bug')
  assert.deepEqual(events.at(-1), ['open', 'a', 0])
})

test('a peer is reachable if any worker reaches it', () => {
  worker(0).emit({ kind: 'peer-status', node: peer, isReachable: false })
  worker(1).emit({ kind: 'peer-status', node: peer, isReachable: true })
  worker(0).emit({ kind: 'peer-status', node: peer, isReachable: true })
  worker(1).emit({ kind: 'peer-status', node: peer, isReachable: false })
  worker(0).events.onExit('a bug')
  assert.deepEqual(events, [
    ['peer', peer, false],
    ['peer', peer, true],
    ['peer', peer, false],
  ])
})

test('keeps the counters of a dead worker and zeroes its gauges', () => {
  const traffic = {
    id: 'web',
    opened: 5,
    open: 2,
    failed: 1,
    bytesIn: 10,
    bytesOut: 20,
    dropped: 1,
    drops: noDatagramDrops.with(0, 1),
  }
  const none = { tasks: [], http: [], httpTasks: [], peers: [] }
  const report: FromWorker = { kind: 'counters', counts: { ports: [traffic], ...none } }
  worker(0).emit(report)
  worker(1).emit(report)
  worker(0).events.onExit('a bug')
  const sum = {
    id: 'web',
    opened: 10,
    open: 2,
    failed: 2,
    bytesIn: 20,
    bytesOut: 40,
    dropped: 2,
    drops: noDatagramDrops.with(0, 2),
  }
  assert.deepEqual(pool.counts(), { ports: [sum], ...none })
  assert.deepEqual(pool.counts(), { ports: [sum], ...none })
})

test('finishes once every worker has finished or died', () => {
  pool.finish()
  worker(0).emit({ kind: 'finished' })
  assert.deepEqual(events, [])
  worker(1).events.onExit('a bug')
  assert.deepEqual(events, [['finished']])
  clock.advance(60_000)
  assert.equal(workers.length, 2)
})

test('does not wait for a dead worker whose respawn is pending', () => {
  worker(0).events.onExit('a bug')
  pool.finish()
  assert.deepEqual(events, [])
  worker(1).emit({ kind: 'finished' })
  assert.deepEqual(events, [['finished']])
})
