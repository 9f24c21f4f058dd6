import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseLocation, routeSearchHref } from '#clients/dashboard/ui/logic/location.ts'
import {
  addBatch,
  currentFailureOf,
  noRequests,
  timesOf,
} from '#clients/dashboard/ui/logic/routes/recent-requests.ts'
import {
  healthOfRoute,
  idleStateOfTargets,
  urlOfSearch,
} from '#clients/dashboard/ui/logic/routes/route-list.ts'
import { loneIndexesOf } from '#clients/dashboard/ui/logic/traffic.ts'
import type { ApiHealth } from '#model/health.ts'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import type { ApiRouter, EdgeSummary } from '#model/responses/extensions.ts'
import type { TapBatch, TappedRequest } from '#model/responses/tap.ts'
import type { RouteStats } from '#model/stats/stats-api.ts'

const router: ApiRouter = {
  ServiceID: '',
  ServiceName: '',
  State: 'active',
  Targets: ['web:80'],
  Tasks: 1,
  Problems: [],
}

test('a route is green only while it has a task and serves its clients', () => {
  const served = { Serving: 'served', P95Ms: 5 } as RouteStats
  assert.equal(healthOfRoute(router, served).tone, 'good')
  assert.equal(healthOfRoute(router).tone, 'idle')
  assert.equal(healthOfRoute(router, { ...served, Serving: 'failing' }).tone, 'bad')
  assert.equal(healthOfRoute(router, { ...served, P95Ms: 900 }).text, 'Slow')
  const Outliers = [{ Name: 'web.2', Kind: 'slow' }] as const
  assert.equal(healthOfRoute(router, { ...served, Outliers }).text, 'Slow replica')
  assert.equal(healthOfRoute({ ...router, Tasks: 0 }, served).text, 'No ready task')
})

const stateOf = (...targets: ApiHealth[]): string => {
  const byName = new Map(
    targets.map((Health, at) => [
      `s${at}`,
      { Mode: 'replicated', RunningTasks: 0, Health } as ServiceSummary,
    ]),
  )
  const empty = { ...router, Tasks: 0, Targets: [...byName.keys()].map((name) => `${name}:80`) }
  const failing = { Serving: 'failing' } as RouteStats
  const { tone, text } = healthOfRoute(empty, failing, idleStateOfTargets(empty, byName))
  return `${tone} ${text}`
}

test('a route without tasks is red unless all its targets are starting, or off on purpose', () => {
  const stopped = { Level: 'idle', Text: 'Stopped' } as const
  assert.equal(stateOf(stopped), 'idle Stopped')
  assert.equal(stateOf({ Level: 'changing', Text: 'Starting' }), 'busy Starting')
  assert.equal(stateOf(stopped, { Level: 'unconfirmed', Text: 'Not running' }), 'bad No ready task')
})

test('a route has the state that `route ls` prints', () => {
  for (const State of ['active', 'inactive', 'closed', 'off'] as const) {
    assert.equal(healthOfRoute({ ...router, State }).text.toLowerCase(), State)
  }
})

test('a search that looks like a URL asks about the usual entry point', () => {
  const edge: EdgeSummary = {
    Enabled: true,
    EntryPoints: [{ Name: 'websecure', Port: 8443, Protocol: 'tcp' }],
  }
  assert.equal(urlOfSearch(' a.test/x?y ', edge), 'https://a.test:8443/x?y')
  assert.equal(urlOfSearch('http://nas:81', edge), 'http://nas:81/')
  assert.deepEqual(
    ['bücher.test', 'a.test/my file', 'a.test./', 'wss://me:pass@a.test/x'].map((it) =>
      urlOfSearch(it, edge),
    ),
    [
      'https://bücher.test:8443/',
      'https://a.test:8443/my file',
      'https://a.test.:8443/',
      'https://a.test:8443/x',
    ],
  )
  for (const text of ['https://me:p@ss@a.test', 'me:pass@a.test/', 'a.test#top', 'a.test/#/x?y']) {
    assert.equal(urlOfSearch(text, edge), 'https://a.test:8443/')
    assert.doesNotMatch(routeSearchHref(text), /me|ss/)
  }
  for (const text of ['', 'shop', '/api', 'a.test login', 'a.test@mesh']) {
    assert.equal(urlOfSearch(text, edge), null)
  }
  assert.equal(parseLocation(routeSearchHref('a.test/x?y#z')).search, 'a.test/x?y#z')
})

let lastId = 0
const usual = {
  Status: 200,
  Path: '/',
  Task: 'web.1',
  SlowestGuard: '',
  GuardsMs: 0,
  ConnectMs: 0,
  AnswerMs: 5,
  DurationMs: 5,
}

function batch(count: number, fields: Partial<TappedRequest> = {}): TapBatch {
  const next = () =>
    ({
      ...usual,
      RequestID: String(++lastId),
      Time: new Date(lastId).toISOString(),
      ...fields,
    }) as TappedRequest
  return { Requests: Array.from({ length: count }, next), Dropped: 0, Missing: [], Warnings: [] }
}

const timesAfter = (...batches: TapBatch[]) => timesOf(batches.reduce(addBatch, noRequests))

test('a failed request outlasts many others, and is listed once after a reconnection', () => {
  const earlier = batch(1, { Status: 200, IsFailed: true })
  const { all, failed } = [earlier, earlier, batch(500, { Status: 404 })].reduce(
    addBatch,
    noRequests,
  )
  assert.deepEqual([all.length, failed.length], [100, 1])
})

test('a slow replica is named although it gets few requests, but not for a slow path', () => {
  const slow = { Task: 'web.2', AnswerMs: 400 }
  assert.deepEqual(timesAfter(batch(2, slow), batch(500)).slowTasks, ['web.2'])
  assert.deepEqual(timesAfter(batch(2, { ...slow, Path: '/report' }), batch(9)).slowTasks, [])
  assert.deepEqual(timesAfter(batch(2, slow), batch(15, { Task: 'web.2' }), batch(9)).slowTasks, [])
})

test('a slow login is blamed on its middleware, until it has recovered', () => {
  const slow = batch(3, { SlowestGuard: 'sso', GuardsMs: 800 })
  assert.deepEqual(timesAfter(slow).slowGuards, ['sso'])
  assert.deepEqual(timesAfter(slow, batch(9)).slowGuards, [])
})

test('the earlier requests of a tap are listed, and blame no middleware and no task', () => {
  const slow = { Task: 'web.2', AnswerMs: 400, SlowestGuard: 'sso', GuardsMs: 2900 }
  const earlier = batch(5, { ...slow, IsEarlier: true })
  const { slowGuards, slowTasks } = timesAfter(earlier, batch(2))
  assert.deepEqual([slowGuards, slowTasks], [[], []])
  assert.equal(addBatch(noRequests, earlier).all.length, 5)
})

test('a dead login server is a failure and not slow, until the route has recovered', () => {
  const dead = batch(2, {
    Status: 500,
    IsFailed: true,
    Task: '',
    Middleware: 'sso',
    SlowestGuard: 'sso',
    GuardsMs: 1000,
  })
  const recent = addBatch(noRequests, dead)
  assert.deepEqual(timesOf(recent).slowGuards, [])
  assert.equal(currentFailureOf(recent, 'failing')?.Middleware, 'sso')
  assert.equal(currentFailureOf(recent, 'served'), undefined)
})

test('a chart has a dot for each value that no line reaches', () => {
  assert.deepEqual(loneIndexesOf([1, null, 2, 3, null, 0, null, 4]), [0, 5, 7])
})
