import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { IngressCounters } from '#node/usage/ingress-counters.ts'
import { TrafficRecorder } from '#node/usage/traffic-recorder.ts'
import type { BackendVerdicts } from '#model/observed.ts'
import { loadField, ratesOf } from '#model/stats/load.ts'
import { findOutliers } from '#model/stats/outliers.ts'
import { servingStateOf } from '#model/stats/serving.ts'
import { latencyBoundsMs, maxSeries, othersId } from '#wire/ingress-series.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { IngressTotals } from '#test/support/ingress-totals.ts'

const web = 's1/tcp/80'

const steps = (count: number, value: number) => Array<number>(count).fill(value)

function setUp() {
  const clock = new FakeClock()
  const mesh = new FakeMesh(clock, ['n1'])
  const create = (id: string): void =>
    mesh.putService(id, { Name: id, TaskTemplate: { ContainerSpec: { Image: 'web' } } })
  create('s1')
  mesh.putTask('t1', 's1')
  const counters = new IngressCounters(clock)
  const recorder = new TrafficRecorder({ clock, counters, view: mesh.view })
  /** Runs `work` and reports, once a second. */
  const run = (seconds: number, sources: readonly IngressTotals[], work = () => {}): void => {
    for (let second = 0; second < seconds; second++) {
      clock.advance(1000)
      work()
      for (const source of sources) counters.record(source, source.report())
    }
  }
  const rates = (id = 's1') => ratesOf(recorder.current().services.get(id) ?? [], latencyBoundsMs)
  const history = (field: number) => recorder.history('s1', 90).map((load) => load[field] ?? 0)
  /** The number of requests in the history. */
  const total = () => Math.round(history(loadField.requests).reduce((a, b) => a + b) * 10)
  return {
    clock,
    mesh,
    create,
    counters,
    recorder,
    run,
    rates,
    history,
    total,
    ingress: new IngressTotals(),
  }
}

test('sums the published and internal ports of a service, and computes errors and p95', () => {
  const { run, rates, recorder, ingress } = setUp()
  run(20, [ingress], () => {
    ingress.serve(web, 't1', 88)
    ingress.serve('s1/internal/80', 't2', 10, { status: 503, latencyMs: 200 })
    ingress.http(web).requests += 2
    ingress.http(web).errors += 1
    ingress.http(web).recordResponse(499, 1)
  })
  // Of 99 requests that have ended, number 94.05 is among the 10 that took 200 ms.
  assert.deepEqual(rates().Http, { RequestsPerSecond: 100, ErrorRate: 0.11, P95Ms: 199.3 })
  const { tasks } = recorder.current()
  assert.deepEqual(
    ['t1', 't2'].map((id) => ratesOf(tasks.get(id) ?? [], latencyBoundsMs).Http?.ErrorRate),
    [0, 1],
  )
})

test('the 503 of a service that is scaled to 0 is no error, also once it runs again', () => {
  const { run, mesh, create, recorder, ingress } = setUp()
  const TaskTemplate = { ContainerSpec: { Image: 'web' } }
  mesh.putService('s1', { Name: 's1', TaskTemplate, Mode: { Replicated: { Replicas: 0 } } })
  const refuse = (): void => {
    for (const id of [web, 's1/internal/80']) ingress.serve(id, 't1', 1, { status: 503 })
  }
  const verdicts = () => recorder.summaries().Outcomes.map(([, trend]) => servingStateOf(trend))

  run(4, [ingress], refuse)
  create('s1')
  run(2, [ingress])
  const errors = recorder.summaries().Totals.map(([, { Recent }]) => Recent[loadField.errors] ?? 0)
  assert.deepEqual([errors, verdicts()], [[0, 0], ['served']])

  run(10, [ingress], refuse)
  assert.deepEqual(verdicts(), ['failing'])
})

test('p95 is close to the real times at either end of a wide bucket', () => {
  for (const slowestMs of [1150, 2450]) {
    const { run, recorder, ingress } = setUp()
    run(20, [ingress], () => {
      for (const less of [0, 70, 140]) ingress.serve(web, 't1', 1, { latencyMs: slowestMs - less })
    })
    for (const load of [recorder.history('s1', 1)[0], recorder.current().tasks.get('t1')]) {
      const p95Ms = ratesOf(load ?? [], latencyBoundsMs).Http?.P95Ms ?? 0
      assert.ok(Math.abs(p95Ms - slowestMs) < 50, `${p95Ms} for ${slowestMs}`)
    }
  }
})

test('a rate stays within 10 % when reports are late and their totals up to a second old', () => {
  const { clock, counters, rates, ingress } = setUp()
  const random = new SeededRandom(3)
  let served = 0
  for (let second = 1; second <= 300; second++) {
    const due = 50 * (second - random.below(2))
    ingress.serve(web, 't1', Math.max(0, due - served))
    served = Math.max(served, due)
    const delayMs = random.below(150)
    clock.advance(delayMs)
    counters.record(ingress, ingress.report())
    clock.advance(1000 - delayMs)
    const rate = rates().Http?.RequestsPerSecond ?? 0
    if (second > 14) assert.ok(rate > 45 && rate < 55, `${rate} after ${second} s`)
  }
})

test('the totals that an adopted ingress already has are not traffic', () => {
  const { run, rates, total, ingress } = setUp()
  ingress.serve(web, 't1', 5000)
  run(4, [ingress], () => ingress.serve(web, 't1', 10))
  assert.equal(rates().Http?.RequestsPerSecond, 10)
  assert.equal(total(), 30)
})

test('during a handover both processes count, and the old one takes its connections along', () => {
  const { run, rates, total, counters, ingress: old } = setUp()
  const successor = new IngressTotals()
  old.tasks.of('t1').open = 3
  successor.tasks.of('t1').open = 1
  run(1, [old])
  run(10, [old], () => old.serve(web, 't1', 10))
  run(1, [old, successor])
  run(15, [old, successor], () => [old, successor].forEach((one) => one.serve(web, 't1', 5)))
  assert.deepEqual([rates().Http?.RequestsPerSecond, rates().Connections], [10, 4])
  counters.record(old, null)
  assert.deepEqual([total(), rates().Connections], [250, 1])
})

test('totals that fall cause no spike, and counting continues', () => {
  const { run, total, ingress } = setUp()
  run(1, [ingress])
  run(10, [ingress], () => ingress.serve(web, 't1', 100))
  run(1, [ingress], () => (ingress.http(web).requests = 600))
  run(2, [ingress], () => ingress.serve(web, 't1', 100))
  assert.equal(total(), 1200)
})

test('a series that leaves the sum of the others does not count its past again', () => {
  const { run, total, counters, ingress } = setUp()
  const fullList = [...Array.from({ length: maxSeries.httpPorts }, (_, at) => `old${at}`), othersId]
  ingress.serve(web, 't1', 1000)
  const report = ingress.report()
  counters.record(ingress, {
    ...report,
    httpPorts: report.http.flatMap((one) => fullList.map((id) => ({ ...one, id, errors: 0 }))),
  })
  run(3, [ingress], () => ingress.serve(web, 't1', 10))
  assert.equal(total(), 20)
})

test('a new series counts from its first report once its list has room again', () => {
  const { run, total, counters, ingress } = setUp()
  counters.record(ingress, {
    ...ingress.report(),
    httpPorts: [ingress.http('').snapshot(othersId)],
  })
  run(1, [ingress], () => ingress.serve(web, 't1', 10))
  assert.equal(total(), 10)
})

test('the history has 15 minutes, oldest first, and nothing is kept after that', () => {
  const { clock, run, rates, history, recorder, ingress } = setUp()
  const task = ingress.tasks.of('t1')
  run(10, [ingress])
  assert.deepEqual(recorder.trends(), [])
  for (const rate of [1000, 2000]) run(600, [ingress], () => (task.bytesIn += rate))
  assert.deepEqual(history(loadField.bytesIn), [...steps(30, 1000), ...steps(60, 2000)])
  run(300, [ingress])
  assert.deepEqual(history(loadField.bytesIn), [...steps(60, 2000), ...steps(30, 0)])
  assert.equal(rates().ReceivedBytesPerSecond, 0)
  // The ingress need not report for the history to age.
  clock.advance(610_000)
  assert.deepEqual(recorder.trends(), [])
})

test('open connections are in the history, also while no report comes', () => {
  const { clock, run, history, ingress } = setUp()
  ingress.tasks.of('t1').open = 7
  run(1, [ingress])
  clock.advance(62_000)
  assert.deepEqual(history(loadField.open).slice(-5), [7, 7, 7, 7, 7])
  assert.equal(history(loadField.open).at(-8), 0)
})

test('the number of services with a history is bounded', () => {
  const { run, create, recorder, ingress } = setUp()
  const ids = Array.from({ length: maxSeries.routes + 10 }, (_, at) => `many${at}`)
  for (const id of ids) create(id)
  run(2, [ingress], () => {
    for (const id of ids) ingress.http(`${id}/tcp/80`).requests += 1
  })
  assert.equal(recorder.trends().length, maxSeries.routes)
  assert.equal(recorder.overflow.services, true)
})

test('the history of a removed service is freed', () => {
  const { run, mesh, recorder, ingress } = setUp()
  run(2, [ingress], () => ingress.serve(web, 't1', 1))
  assert.deepEqual(
    recorder.trends().map(([id]) => id),
    ['s1'],
  )
  mesh.apply([{ kind: 'delete', ref: { kind: 'service', id: 's1' }, ifVersion: null }])
  run(1, [ingress])
  assert.deepEqual(recorder.trends(), [])
})

test('the totals have the series beyond the limit, and keep internal calls apart', () => {
  const { clock, run, counters, recorder, ingress } = setUp()
  run(1, [ingress])
  ingress.serve(web, 't1', 5)
  ingress.serve('s1/internal/80', 't1', 7)
  const report = ingress.report()
  const routes = report.httpPorts?.map((count) => ({ ...count, id: othersId })) ?? []
  clock.advance(1000)
  counters.record(ingress, { ...report, routes })
  const { Totals, Routes } = recorder.summaries()
  const requests = Totals.map(([key, { Recent }]) => `${key} ${Recent[loadField.requests]}`)
  assert.deepEqual([requests, Routes], [['clients 10', 'internal 7'], []])
})

test('a quiet service fails until its clients are served again, and then is not judged', () => {
  const { run, recorder, ingress } = setUp()
  const state = () => servingStateOf(recorder.summaries().Outcomes[0]?.[1] ?? assert.fail())
  run(2, [ingress], () => ingress.serve(web, 't1', 1000, { status: 503 }))
  run(120, [ingress])
  assert.equal(state(), 'failing')
  run(15, [ingress], () => ingress.serve(web, 't1', 1))
  assert.equal(state(), 'degraded')
  run(5, [ingress], () => ingress.serve(web, 't1', 1))
  assert.equal(state(), 'served')
  run(30, [ingress], () => ingress.http(web).recordResponse(499, 1))
  assert.equal(state(), 'unanswered')
  run(310, [ingress])
  assert.equal(state(), null)
})

/** Watches the verdicts, and lets clients of a port or an internal call leave. */
function watchVerdicts() {
  const world = setUp()
  const verdicts: BackendVerdicts[] = []
  world.recorder.watchFailures((verdict) => verdicts.push(verdict))
  const leave = (count: number, key = web): void => {
    for (let left = 0; left < count; left++) world.ingress.http(key).recordResponse(499, 3000)
  }
  const run = (seconds: number, work?: () => void) => world.run(seconds, [world.ingress], work)
  return { ...world, verdicts, leave, run }
}

test('a backend is named while its requests keep failing, but not for a burst', () => {
  const { clock, run, verdicts, ingress } = watchVerdicts()
  const fail = (): void => ingress.serve(web, 't1', 1, { status: 503 })
  run(30, fail)
  assert.deepEqual(verdicts.at(-1), {})
  run(60, fail)
  assert.deepEqual(verdicts.at(-1), { failingBackends: ['s1'] })
  const failedUntil = [{ id: 's1', atMs: clock.nowMs() }]
  run(40)
  assert.deepEqual(verdicts.at(-1), { failingBackends: ['s1'], failedUntil })
  run(70)
  assert.deepEqual(verdicts.at(-1), {})
})

test('a site is named while its clients keep leaving, also if it has never answered', () => {
  const { run, verdicts, leave, ingress } = watchVerdicts()
  run(50, () => leave(1))
  assert.deepEqual(verdicts.at(-1), {})
  run(30, () => leave(1))
  assert.deepEqual(verdicts.at(-1), { unansweredBackends: ['s1'] })
  run(20, () => ingress.serve(web, 't1', 5))
  assert.deepEqual(verdicts.at(-1), {})
})

test('a quiet site is named once ten clients in a row have left', () => {
  const { run, verdicts, leave } = watchVerdicts()
  run(1)
  for (let clients = 0; clients < 10; clients++) {
    assert.deepEqual(verdicts.at(-1), {})
    leave(1)
    run(20)
  }
  assert.deepEqual(verdicts.at(-1)?.unansweredBackends, ['s1'])
})

test('a service that answers its long polls is never named, even if all its clients leave at once', () => {
  for (const pollSeconds of [10, 25, 60]) {
    const { run, verdicts, leave, ingress } = watchVerdicts()
    // All polls are answered at the same moment, so only clients that leave end a request in between.
    for (let poll = 0; poll < 8; poll++) {
      run(pollSeconds, () => leave(1))
      ingress.serve(web, 't1', 100, { latencyMs: pollSeconds * 1000 })
    }
    run(5, () => leave(20))
    run(100)
    assert.deepEqual(verdicts.flatMap(Object.keys), [], `polls of ${pollSeconds} s`)
  }
})

test('a service whose callers cancel their calls is not named', () => {
  const { run, verdicts, leave } = watchVerdicts()
  run(120, () => leave(1, 's1/internal/80'))
  assert.deepEqual(verdicts.flatMap(Object.keys), [])
})

test('a service whose only clients have left is not called served', () => {
  const states = [1, 2].map((count) =>
    servingStateOf({ Ended: [count], Errors: [], Unanswered: [count] }),
  )
  assert.deepEqual(states, [null, 'unanswered'])
})

test('slow and dead replicas with few requests are outliers for 2 minutes, but not for a slow path', () => {
  const { run, recorder, ingress } = setUp()
  const outliers = (): string[] => {
    const replicas = [...recorder.recentTasks()].map(([Name, load]) => ({ Name, load }))
    return findOutliers(replicas, latencyBoundsMs).map(({ Name, Kind }) => `${Name} ${Kind}`)
  }
  const serveFast = (): void => ingress.serve(web, 't1', 3)
  run(2, [ingress], serveFast)
  ingress.serve(web, 't2', 3, { latencyMs: 1000 })
  ingress.http(`${web}/t3`).recordFailure('connect')
  ingress.serve(web, 't4', 3, { latencyMs: 1000 })
  ingress.serve(web, 't4', 3)
  run(60, [ingress], serveFast)
  assert.deepEqual(outliers(), ['t3 failing', 't2 slow'])
  run(80, [ingress], serveFast)
  assert.deepEqual(outliers(), [])
})
