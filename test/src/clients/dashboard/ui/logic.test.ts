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
  formatLatency,
  formatNumber,
  formatPercent,
  formatRelative,
  formatSize,
} from '#clients/dashboard/ui/logic/format.ts'
import {
  healthOfCertificate,
  healthOfService,
  withServing,
} from '#clients/dashboard/ui/logic/health.ts'
import { listLabelProblems } from '#clients/dashboard/ui/logic/label-problems.ts'
import { portLink, routeLink } from '#clients/dashboard/ui/logic/links.ts'
import { parseLocation, serviceHref } from '#clients/dashboard/ui/logic/location.ts'
import { membersOfNetwork } from '#clients/dashboard/ui/logic/network-members.ts'
import { describeReplicas, failingSlots } from '#clients/dashboard/ui/logic/task-failures.ts'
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
  RunningTasks: 2,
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

const update = (State: 'updating' | 'paused' | 'rollback_completed') => ({
  UpdateStatus: { State, StartedAt: '', Message: '' },
})

test('the state of a service names its worst problem', () => {
  const cases: [Partial<ServiceSummary>, string][] = [
    [{}, 'Running'],
    [{ RunningTasks: 1 }, 'Degraded'],
    [{ RunningTasks: 1, ...update('updating') }, 'Updating'],
    [update('paused'), 'Update paused'],
    [update('rollback_completed'), 'Rolled back'],
    [{ ...update('rollback_completed'), IsManualRollback: true }, 'Running'],
    [{ RunningTasks: 0, DesiredTasks: 0, ...update('paused') }, 'Scaled to 0'],
    [{ RunningTasks: 0, ...update('paused') }, 'Not running'],
    [{ RunningTasks: 0, IsStopped: true }, 'Stopped'],
    [{ RunningTasks: 0, CompletedTasks: 2, Job: { State: 'completed' } }, 'Completed'],
    [{ RunningTasks: 0, CompletedTasks: 1, Job: { State: 'failed' } }, 'Failed'],
    [{ RunningTasks: 0, CompletedTasks: 1, Job: { State: 'running' } }, 'Waiting'],
    [{ RunningTasks: 0, Job: { State: 'scheduled' } }, 'Scheduled'],
    [{ Job: { State: 'running', Failed: 'failed in run 1' } }, 'Failed'],
    [{ Job: { State: 'running', Skipped: 'skipped its run' } }, 'Skips runs'],
    [{ Job: { State: 'completed', NextExecution: '2020-01-01T00:00:00Z' } }, 'Overdue'],
  ]
  for (const [fields, text] of cases) assert.equal(healthOfService(service(fields)).text, text)
})

test('a canary that waits and a rollback are warnings', () => {
  const UpdateStatus = { State: 'rollback_completed', StartedAt: '', Message: '' } as const
  for (const fields of [
    { UpdateStatus },
    { Traffic: { CanaryPercent: 10, IsCanaryHeld: true as const } },
  ]) {
    assert.equal(healthOfService(service(fields)).tone, 'warn')
  }
})

test('a certificate expires soon in its last 14 days, unless its renewal is still ahead', () => {
  const report = { ID: 'a', Names: [], OrderedNames: [], Source: 'own', Status: 'valid' } as const
  const stateOn = (day: string, renewal = {}): string =>
    healthOfCertificate({ ...report, NotAfter: '2027-01-31', ...renewal }, Date.parse(day)).text
  assert.equal(stateOn('2027-01-10'), 'valid')
  assert.equal(stateOn('2027-01-20'), 'expires soon')
  assert.equal(stateOn('2027-01-20', { RenewAt: '2027-01-29' }), 'valid')
})

test('a name without a certificate is a warning, unless the name is under localhost', () => {
  const report = { ID: '', OrderedNames: [], Source: 'self-signed', Status: 'none' } as const
  const names = ['localhost', 'blog.localhost', 'notlocalhost', 'localhost.example.com']
  assert.deepEqual(
    names.map((name) => healthOfCertificate({ ...report, Names: [name] }, 0).tone),
    ['idle', 'idle', 'warn', 'warn'],
  )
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

const ended = (atMs: number, State: TaskSummary['State'] = 'failed') =>
  task(`t${atMs}`, { State, DesiredState: 'shutdown', CreatedAtMs: atMs, UpdatedAtMs: atMs })

const current = (State: TaskSummary['State']) => task('now', { State, CreatedAtMs: 9000 })

const stateAt = (nowMs: number, ...tasks: TaskSummary[]) =>
  healthOfService(service(), nowMs, tasks).text

const countAt = (RunningTasks: number) =>
  failingSlots(service({ RunningTasks }), [ended(1000)]).length

describe('a service whose tasks fail', () => {
  test('is failing between its restarts, and for as long as the doctor says so', () => {
    assert.equal(stateAt(10_000, ended(1000), current('ready')), 'Failing')
    const looping = service({ FailingTasks: ['now'] })
    for (const history of [[], [ended(1000)]]) {
      assert.equal(
        healthOfService(looping, 10 ** 9, [...history, current('running')]).text,
        'Failing',
      )
    }
  })

  test('says that it crashes, also while all its replicas run', () => {
    const tasks = [{ ...ended(1000), Err: 'exit 3' }, current('running')]
    assert.equal(describeReplicas(service({}), tasks), '2/2 running')
    assert.equal(
      describeReplicas(service({ FailingTasks: ['now'] }), tasks),
      '2/2 running, but keeps crashing: exit 3',
    )
  })

  test('is running after one failure, after an update, and once it has recovered from several', () => {
    assert.equal(stateAt(10_000, ended(1000), current('running')), 'Running')
    assert.equal(
      stateAt(10_000, ended(1000), ended(2000, 'shutdown'), current('running')),
      'Running',
    )
    assert.equal(stateAt(70_000, ended(1000), ended(2000), current('running')), 'Running')
  })

  test('is degraded while a running task reports an error', () => {
    assert.equal(stateAt(0, task('a', { Err: 'target port 80 is closed' })), 'Degraded')
  })

  test('names a task without a successor only while a replica is missing', () => {
    assert.deepEqual([countAt(1), countAt(2)], [1, 0])
  })
})

const stateWith = (nowMs: number, ...added: Partial<TaskSummary>[]) => {
  const tasks = [task('a'), ...added.map((it) => task('b', { Slot: 2, State: 'starting', ...it }))]
  return healthOfService(service({ RunningTasks: 1 }), nowMs, tasks).text
}

test('a service scales up while new replicas start, and is degraded if one is stuck or replaced', () => {
  assert.equal(stateWith(0, {}), 'Scaling up')
  assert.equal(stateWith(600_000, {}), 'Degraded')
  assert.equal(stateWith(0, { State: 'pending', Err: 'no suitable node' }), 'Degraded')
  assert.equal(stateWith(0, {}, { State: 'running', DesiredState: 'shutdown' }), 'Degraded')
})
