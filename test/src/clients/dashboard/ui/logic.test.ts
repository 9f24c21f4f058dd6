import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { parseEventEntries, parseLogFrame } from '#clients/dashboard/ui/logic/activity.ts'
import {
  applyWatchEvent,
  emptyCluster,
  WatchDecoder,
} from '#clients/dashboard/ui/logic/cluster-state.ts'
import {
  formatDue,
  formatLatency,
  formatNumber,
  formatPercent,
  formatRelative,
  formatSize,
} from '#clients/dashboard/ui/logic/format.ts'
import { withServing } from '#clients/dashboard/ui/logic/health.ts'
import { listLabelProblems } from '#clients/dashboard/ui/logic/label-problems.ts'
import { portLink, routeLink } from '#clients/dashboard/ui/logic/links.ts'
import { parseLocation, serviceHref, stackHref } from '#clients/dashboard/ui/logic/location.ts'
import { membersOfNetwork } from '#clients/dashboard/ui/logic/network-members.ts'
import { describeImages } from '#clients/dashboard/ui/logic/service-images.ts'
import { describeTrouble } from '#clients/dashboard/ui/logic/task-failures.ts'
import { assignColors, MoveTracker, placeTiles } from '#clients/dashboard/ui/logic/tiles.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import type { NetworkSummary, ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import type { ServingState } from '#model/stats/stats-api.ts'

const service = (fields: Partial<ServiceSummary> = {}): ServiceSummary => ({
  ID: 'web',
  Name: 'web',
  Stack: undefined,
  Image: 'web',
  Mode: 'replicated',
  UpdatedAt: '',
  Health: { Level: 'ok', Text: 'Running' },
  RunningTasks: 2,
  ConfirmedTasks: 2,
  DesiredTasks: 2,
  CompletedTasks: undefined,
  Job: undefined,
  UpToDateTasks: 2,
  UpdateStatus: undefined,
  IsStopped: false,
  CanRollBack: false,
  Ports: [],
  Networks: [],
  VirtualIPs: {},
  ...fields,
})

const task = (ID: string, fields: Partial<TaskSummary> = {}): TaskSummary => ({
  ID,
  ServiceID: 'web',
  Slot: 1,
  NodeID: undefined,
  State: 'running',
  DesiredState: 'running',
  Message: undefined,
  Err: undefined,
  ExitCode: undefined,
  Image: 'web',
  NanoCPUs: undefined,
  MemoryBytes: undefined,
  Addresses: undefined,
  CreatedAtMs: 0,
  UpdatedAtMs: 0,
  ...fields,
})

describe('the watch stream', () => {
  test('is decoded from chunks that end anywhere, even within a character', () => {
    const text =
      'event: snapshot\ndata: {"Removed":["é"]}\n\n: heartbeat\n\nevent: delta\ndata: {}\n\n'
    const decoder = new WatchDecoder()
    const events = [...Buffer.from(text)].flatMap((byte) => [
      ...decoder.decode(Uint8Array.of(byte)),
    ])
    assert.deepEqual(events, [
      { isSnapshot: true, event: { Removed: ['é'] } },
      { isSnapshot: false, event: {} },
    ])
  })

  test('a delta replaces and removes objects, and leaves other kinds identical', () => {
    const before = applyWatchEvent(emptyCluster, {
      Services: [service()],
      Tasks: [task('a'), task('b')],
    })
    const failed = task('b', { State: 'failed' })
    const after = applyWatchEvent(before, { Tasks: [failed], Removed: ['a', 'unknown'] })
    assert.deepEqual([...after.tasks.values()], [failed])
    assert.equal(after.services, before.services)
    assert.equal(before.tasks.size, 2)
  })
})

const place = (...tasks: TaskSummary[]) =>
  placeTiles([service()], new Map([['web', tasks]]), (id) => id !== 'down')

describe('tiles', () => {
  test('leave out tasks that have ended, and those given up on a node that is down', () => {
    const tiles = place(
      task('ten', { NodeID: 'a', Slot: 10 }),
      task('stopping', { NodeID: 'a', Slot: 2, DesiredState: 'shutdown' }),
      task('failed', { NodeID: 'a', State: 'failed' }),
      task('replaced', { NodeID: 'down', DesiredState: 'shutdown' }),
      task('lost', { NodeID: 'down' }),
      task('pending', { State: 'pending' }),
    )
    const ids = [...tiles].map(([node, tasks]) => [node, tasks.map(({ ID }) => ID)])
    assert.deepEqual(Object.fromEntries(ids), {
      a: ['stopping', 'ten'],
      down: ['lost'],
      '': ['pending'],
    })
  })

  test('a tile moves once when its slot changes node, also while the old task still runs', () => {
    const tracker = new MoveTracker()
    const old = task('old', { NodeID: 'a' })
    const successor = task('new', { NodeID: 'b' })
    assert.deepEqual(tracker.update(place(old)), [])
    assert.deepEqual(tracker.update(place(old, successor)), [{ taskId: 'new', from: 'a' }])
    assert.deepEqual(tracker.update(place(old, successor)), [])
    assert.deepEqual(tracker.update(place(successor)), [])
  })

  test('a service keeps its colour, and a new one gets the least used', () => {
    const services = Array.from({ length: 11 }, (_, at) => service({ ID: `${at}` }))
    const earlier = assignColors(services.slice(2), new Map())
    const colors = assignColors(services, earlier)
    for (const [id, color] of earlier) assert.equal(colors.get(id), color)
    assert.deepEqual([colors.get('0'), colors.get('1')], ['color-9', 'color-0'])
  })
})

test('a label problem is listed once, with the routes that it affects', () => {
  const web = { ServiceID: 'web', ServiceName: 'web', Problems: ['bad hash'] }
  const rows = listLabelProblems([
    { ...web, Name: 'a' },
    { ...web, Name: 'b' },
    web,
    { ...web, ServiceID: 'db' },
  ])
  assert.deepEqual(
    rows.map(({ routes }) => routes),
    [['a', 'b'], []],
  )
})

const hrefOf = (Rule: string, fields: Partial<ApiRouter> = {}): string | undefined => {
  const router = {
    ServiceID: '',
    ServiceName: '',
    Problems: [],
    EntryPoints: ['web', 'websecure'],
  }
  return routeLink({ ...router, Protocol: 'http', Rule, ...fields }, defaultEdgeSettings).href
}

describe('links', () => {
  test('a route links to its host and path, with the scheme of its entry point', () => {
    assert.equal(hrefOf('Host(`a.example`)'), 'http://a.example/')
    assert.equal(hrefOf('a.example/v1', { Name: 'a.example/v1@mesh' }), 'http://a.example/v1')
    assert.equal(hrefOf('Host(`a.example`) && !PathPrefix(`/x`)'), 'http://a.example/')
    assert.equal(
      hrefOf('PathPrefix(`/v1`) && Host(`a.example`)', { TLS: 'redirect' }),
      'https://a.example/v1',
    )
  })

  test('a rule without a plain host is no link', () => {
    const rules = ['HostRegexp(`.+`)', '!Host(`a`)', 'Host(`javascript:alert(1)`)', 'Host(`a@b`)']
    for (const rule of rules) assert.equal(hrefOf(rule), undefined, rule)
    assert.equal(hrefOf('Host(`a`)', { State: 'off' }), undefined)
  })

  test('only a TCP port with a known address is a link', () => {
    const port = { PublishedPort: 53, TargetPort: 5353, Protocol: 'tcp', Mode: 'tcp' } as const
    assert.equal(portLink(port, 'fd00::1').href, 'http://[fd00::1]:53/')
    assert.deepEqual(portLink(port), { text: ':53' })
    assert.deepEqual(portLink({ ...port, Protocol: 'udp' }, '10.0.0.1'), { text: ':53/udp' })
  })

  test('the address of a page is parsed back, and a malformed one does not throw', () => {
    assert.deepEqual(parseLocation(serviceHref('a/b')), { section: 'services', name: 'a/b' })
    assert.deepEqual(parseLocation('#/services/%'), { section: 'services' })
    assert.deepEqual(parseLocation(stackHref('a/b')), { section: 'services', stack: 'a/b' })
    assert.deepEqual(parseLocation(''), { section: 'cluster' })
  })
})

test('failing requests replace a better state of a service, but not their cause', () => {
  const tones = ['good', 'busy', 'warn', 'bad', 'idle'] as const
  const replaced = (Serving: ServingState) =>
    tones.filter((tone) => withServing({ tone, text: '' }, { Serving }).text !== '')
  assert.deepEqual(replaced('failing'), ['good', 'busy', 'warn'])
  assert.deepEqual(replaced('degraded'), ['good'])
  assert.deepEqual(replaced('served'), [])
})

test("a network's used addresses are those of tasks and virtual IPs", () => {
  const web = service({ Networks: ['net'], VirtualIPs: { net: '10.0.0.2' } })
  const tasks = [task('a', { Addresses: { net: '10.0.0.3', other: '10.1.0.3' } }), task('ended')]
  const services = [web, service({ ID: 'other' })]
  assert.deepEqual(
    membersOfNetwork({ ID: 'net' } as NetworkSummary, services, new Map([['web', tasks]])),
    {
      members: [{ service: web, virtualIp: '10.0.0.2', addresses: ['10.0.0.3'] }],
      usedAddresses: 2,
    },
  )
})

const line = (Type: string, Attributes: object): string =>
  `${JSON.stringify({ Type, Action: 'update', Actor: { Attributes }, timeNano: 1e9 })}\n`

test('events read as sentences, newest first, without intermediate task states', () => {
  const body = [
    line('service', { 'replicas.old': '1', 'replicas.new': '0' }),
    line('task', { name: 'web.1.abc', 'state.new': 'preparing' }),
    line('task', { name: 'web.1.abc', 'state.new': 'failed', reason: 'exit 1' }),
  ]
  assert.deepEqual(
    parseEventEntries(body.join('')).map(({ text }) => text),
    ['Task web.1 failed: exit 1', 'Scaled from 1 to 0'],
  )
})

test('a log line loses its prefix and its colours, and a long one is cut', () => {
  const prefix =
    '1970-01-01T00:00:01.000000000Z com.docker.swarm.node.id=n,com.docker.swarm.task.id=t1'
  const parse = (text: string) =>
    parseLogFrame({ stream: 'stderr', message: Buffer.from(`${prefix} ${text}\n`) })
  assert.deepEqual(parse('  \x1b[31mred\x1b[0m'), {
    atMs: 1000,
    taskId: 't1',
    isStderr: true,
    text: '  red',
  })
  assert.match(parse('x'.repeat(10_000)).text, /^x{4000,4096}…$/)
})

test('numbers have few digits, and an unknown one is a dash', () => {
  assert.deepEqual([0, 0.254, 7.46, 1204.4, null].map(formatNumber), [
    '0',
    '0.25',
    '7.5',
    '1,204',
    '–',
  ])
  assert.deepEqual([0, 0.00001, 0.125].map(formatPercent), ['0%', '<0.01%', '13%'])
  assert.deepEqual([12.3, 1500].map(formatLatency), ['12 ms', '1.5 s'])
  assert.deepEqual([0, 1536, 2 ** 30].map(formatSize), ['0 B', '1.5 KiB', '1 GiB'])
  assert.deepEqual(
    [-1000, -60_000, 3 * 86_400_000].map((atMs) => formatRelative(atMs, 0)),
    ['just now', '1 minute ago', 'in 3 days'],
  )
})

test('a time that has passed is due, and not in the past', () => {
  assert.deepEqual(
    [-300_000, 1000, 120_000].map((atMs) => formatDue(atMs, 0)),
    ['due now', 'due now', 'in 2 minutes'],
  )
})

test("the trouble of a service is its task's error, or else the API's finding", () => {
  const tasks = [task('old', { State: 'failed', Err: 'exit 3' }), task('now')]
  const textOf = (fields: Partial<ServiceSummary>) => describeTrouble(service(fields), tasks)
  const CrashedTasks = ['old']
  assert.equal(textOf({ CrashedTasks, ConfirmedTasks: 1 }), '1/2 running: exit 3')
  assert.equal(
    textOf({ CrashedTasks, FailingTasks: ['now'] }),
    '2/2 running, but keeps crashing: exit 3',
  )

  const Health = { Level: 'warning', Text: 'Rolled back', Problem: 'its update failed' } as const
  assert.equal(textOf({ Health }), '2/2 running: its update failed')
})

test('a service has the images of its running tasks, and without any that of its spec', () => {
  const paused = service({ Image: 'web:2' })
  const tasks = [task('old', { Image: 'web:1' }), task('new', { Image: 'web:2', State: 'failed' })]
  assert.equal(describeImages(paused, tasks), 'web:1')
  assert.equal(
    describeImages(paused, [...tasks, task('next', { Image: 'web:2' })]),
    'web:1 → web:2',
  )
  assert.equal(describeImages(paused, []), 'web:2')
})
