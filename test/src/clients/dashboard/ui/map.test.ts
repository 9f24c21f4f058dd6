import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import {
  overviewDiagrams,
  selectionDiagrams,
  type MapDiagram,
} from '#clients/dashboard/ui/logic/map/diagrams.ts'
import { MapFigures } from '#clients/dashboard/ui/logic/map/figures.ts'
import { buildGraph, hasRefusal } from '#clients/dashboard/ui/logic/map/graph.ts'
import {
  layOut,
  nearestVertex,
  shapeOf,
  type MapRect,
} from '#clients/dashboard/ui/logic/map/layout.ts'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import type { ApiWay } from '#model/responses/access.ts'
import type { ApiServiceCall } from '#model/responses/calls.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'

const At = '2030-01-01T12:00:00Z'
const refused = { WasRefused: true, IsAllowed: false }

const call = (From: string, To: string, fields: Partial<ApiServiceCall> = {}): ApiServiceCall => ({
  From,
  FromServiceID: From,
  To,
  ToServiceID: To,
  Network: 'apps',
  Port: 80,
  Protocol: 'tcp',
  LastAt: At,
  WasRefused: false,
  Tries: 0,
  IsAllowed: true,
  ...fields,
})

const route = (Name: string, Target: string, fields: Partial<ApiWay> = {}): ApiWay => ({
  Target,
  TargetKind: 'service',
  Stack: '',
  Port: '80/tcp',
  Kind: 'route',
  Name,
  Router: { Name, Protocol: 'http' },
  Address: `https://${Name}.test`,
  Except: [],
  ClientKind: 'anyone',
  Clients: 'anyone',
  Guards: [],
  IsOpenOnPurpose: false,
  ...fields,
})

function graphOf(
  names: string[],
  ways: ApiWay[],
  Calls: ApiServiceCall[],
  routers: ApiRouter[] = [],
) {
  const services = names.map((Name) => ({
    ID: Name,
    Name,
    Stack: /^(.+)_/.exec(Name)?.[1],
    Health: { Level: 'ok' },
  }))
  const report = { At, WatchedSeconds: 1, Calls, Warnings: [] }
  return buildGraph(services as ServiceSummary[], ways, report, routers)
}

const routerOf = (Name: string, fields: Partial<ApiRouter> = {}): ApiRouter => ({
  Name,
  Protocol: 'http',
  ServiceID: '',
  ServiceName: '',
  Problems: [],
  ...fields,
})

const times = <T>(length: number, make: (at: number) => T): T[] =>
  Array.from({ length }, (_, at) => make(at))

function arrowsOf(diagram: MapDiagram | undefined): string[] {
  const titles = new Map(diagram?.vertices.map(({ id, title }) => [id, title]))
  const arrows = diagram?.arrows ?? []
  return arrows
    .map((it) => `${titles.get(it.from)} ${hasRefusal(it) ? 'x' : '>'} ${titles.get(it.to)}`)
    .sort()
}

test('the map has the ways that clients can use, also to containers and outside servers', () => {
  const graph = graphOf(
    ['web'],
    [
      route('site', 'web', { Guards: ['password'] }),
      route('site', 'web', { Address: 'http://site.test:8080' }),
      route('shadowed', 'web', { ClientKind: 'nobody' }),
      route('local', 'app on n1', { TargetKind: 'container', ClientKind: 'node' }),
      route('nas', '10.0.0.9', { TargetKind: 'server' }),
    ],
    [],
  )
  assert.deepEqual(arrowsOf(overviewDiagrams(graph)[0]), [
    'Outside > nas.test',
    'Outside > site.test',
    'local.test > app on n1',
    'nas.test > 10.0.0.9',
    'site.test > web',
  ])
  assert.equal(graph.entries.get('service/web')?.[0]?.isGuarded, false)
})

test('the map has shadowed routes, and arrows to login servers in any diagram', () => {
  const ShadowedBy = { Name: 'a', Protocol: 'http', Priority: 9, IsPartial: false } as const
  const graph = graphOf(
    ['crm_web', 'id_gate'],
    [route('a', 'crm_web')],
    [],
    [
      routerOf('a', { LoginServices: ['id_gate'] }),
      routerOf('b', { ShadowedBy, Rule: 'Host(`b.test`)', Targets: ['crm_web:80'] }),
    ],
  )
  for (const search of ['', 'crm']) {
    assert.deepEqual(arrowsOf(overviewDiagrams(graph, search)[0]), [
      'Outside > a.test',
      'a.test > gate',
      'a.test > web',
      'b.test > web',
    ])
  }
})

test('the map has a closed route, at the service that declares it', () => {
  const closed = routerOf('a', { State: 'closed', Rule: 'Host(`a.test`)', ServiceName: 'web' })
  assert.deepEqual(arrowsOf(overviewDiagrams(graphOf(['web'], [], [], [closed]))[0]), [
    'a.test > web',
  ])
})

test('a route shows its problem on the map, also when it is folded', () => {
  const graph = graphOf(
    ['web'],
    times(8, (at) => route(`r${at}`, 'web')),
    [],
  )
  const slow = { tone: 'warn', text: 'Slow' } as const
  const states = { r0: slow, r6: slow, r7: { tone: 'bad', text: 'Closed' } } as const
  const rows = Object.entries(states).map(([name, health]) => ({
    name,
    health,
    router: routerOf(name),
    traffic: undefined,
  }))
  const figures = new MapFigures(null, () => ({ tone: 'good', text: 'Running' }), rows)
  const problems = figures.problemsOf(overviewDiagrams(graph)[0]?.vertices ?? [])
  assert.deepEqual(
    problems.map(({ vertex }) => `${vertex.title}, ${figures.of(vertex).text}`),
    ['3 more, r7.test: Closed', 'r0.test, Slow'],
  )
})

test('a refusal leaves the map once the caller is allowed, or has given up', () => {
  const graph = graphOf(
    ['a', 'b', 'c', 'd', 'db'],
    [],
    [
      call('a', 'db', refused),
      call('b', 'db', { WasRefused: true }),
      call('c', 'db', { ...refused, LastAt: '2030-01-01T10:00:00Z' }),
      call('d', 'db', { IsAllowed: false }),
      call('db', 'db'),
    ],
  )
  assert.deepEqual(arrowsOf(overviewDiagrams(graph)[0]), ['a x db'])
})

test('among 2,000 services, diagrams stay small, and a refusal shows at both ends', () => {
  const names = times(2000, (at) => `b_s${at}`)
  const calls = names.map((name, at) => call('a_scraper', name, at === 0 ? refused : {}))
  const graph = graphOf(['a_scraper', ...names], [], calls)
  const overview = overviewDiagrams(graph)
  assert.deepEqual(overview.slice(0, 2).map(arrowsOf), [
    ['scraper > 1999 services', 'scraper x s0'],
    ['scraper x s0'],
  ])

  const selection = selectionDiagrams(
    graph,
    graph.workloads.get('service/a_scraper') ?? assert.fail(),
  )
  assert.equal(selection.flatMap(arrowsOf).length, 2000)
  assert.ok([...overview, ...selection].every(({ vertices }) => vertices.length <= 31))
})

const overlaps = (a: MapRect, b: MapRect): boolean =>
  a.left < b.left + b.width &&
  b.left < a.left + a.width &&
  a.top < b.top + b.height &&
  b.top < a.top + a.height

const directions = [-1, 1].flatMap((step) => [
  { x: step, y: 0 },
  { x: 0, y: step },
])

test('in any diagram nothing overlaps, the keys reach all, and the order of the input moves nothing', () => {
  // With the last two seeds, dagre's default alignment lets two stacks overlap.
  for (const seed of [...times(12, (at) => at), 42, 331]) {
    const random = new SeededRandom(seed)
    const below = (limit: number): number => random.below(limit)
    const names = times(1 + below(16), (at) => `${['', 'a_', 'b_', 'c_'][below(4)]}s${at}`)
    const any = (): string => names[below(names.length)] ?? ''
    const ways = times(below(6), (at) =>
      route(`r${at}`, any(), { ClientKind: below(5) ? 'anyone' : 'node' }),
    )
    const calls = times(below(20), () => call(any(), any()))

    const [shape] = overviewDiagrams(graphOf(names, ways, calls)).map(shapeOf)
    const reversed = graphOf(names.toReversed(), ways.toReversed(), calls.toReversed())
    assert.deepEqual(overviewDiagrams(reversed).map(shapeOf), [shape])
    assert.ok(shape)

    const layout = layOut(shape)
    for (const { id, stack } of shape.vertices) {
      const rect = layout.vertices.get(id) ?? assert.fail(id)
      const touched = [...layout.vertices, ...layout.stacks].filter(([, it]) => overlaps(rect, it))
      assert.deepEqual(
        touched.map(([name]) => name),
        stack ? [id, stack] : [id],
        `seed ${seed}`,
      )
    }

    const reached = new Set([shape.vertices[0]?.id ?? ''])
    for (const id of reached) {
      for (const direction of directions) reached.add(nearestVertex(layout, id, direction) ?? id)
    }
    assert.equal(reached.size, shape.vertices.length, `seed ${seed}`)
  }
})
