// What expires, refers to something that was removed, or follows a change of a host is reported twice: by a
// notification, and by the doctor.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { doctorChecks } from '#api/doctor/checks.ts'
import { examineRoutes } from '#api/edge/route-list.ts'
import { expiriesOf } from '#manager/notify/expiries.ts'
import { edgeId } from '#model/cluster/edge.ts'
import { describeStatus } from '#model/diagnosis/report.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import type { NodeRecord, TaskRecord } from '#model/observed.ts'
import { tasksOf } from '#model/task.ts'
import { dayMs, selfSigned } from '#test/support/acme/key-pairs.ts'
import { diagnose, examinationOf } from '#test/support/fakes/examination.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { NotifiedCluster } from './notified-cluster.ts'

/** Asserts the titles of all events of the next two minutes. */
async function expectEvents(cluster: NotifiedCluster, ...titles: RegExp[]): Promise<void> {
  await cluster.run(120)
  const sent = cluster.take().flat()
  assert.equal(sent.length, titles.length, sent.join('\n'))
  for (const [at, title] of titles.entries()) assert.match(sent[at] ?? '', title)
}

const reportOf = ({ view, nowMs }: NotifiedCluster) =>
  diagnose(doctorChecks, examinationOf({ view, nowMs, expiries: expiriesOf(view.catalog) }))

const problemsOf = (cluster: NotifiedCluster, check: string): string =>
  reportOf(cluster)
    .Findings.flatMap(({ Check, Problem }) => (Check === check ? Problem : []))
    .join('\n')

function patchRecord(cluster: NotifiedCluster, name: string, fields: Partial<NodeRecord>): void {
  const record = cluster.nodeRecords.get(idOf(name))
  assert.ok(record)
  cluster.nodeRecords.set(idOf(name), { ...record, ...fields })
}

function patchTasks({ records }: NotifiedCluster, fields: Partial<TaskRecord>): void {
  for (const [id, { node, record }] of records) {
    records.set(id, { node, record: { ...record, ...fields } })
  }
}

const statusOf = (cluster: NotifiedCluster, check: string): string | undefined =>
  reportOf(cluster)
    .Checks.filter(({ Name }) => Name === check)
    .map(describeStatus)[0]

const limitedTo = (mebibytes: number) => ({
  ContainerSpec: { Image: 'nginx' },
  Resources: { Limits: { MemoryBytes: mebibytes * 2 ** 20 } },
})

function issue(cluster: NotifiedCluster, id: string, daysLeft: number, days = daysLeft): void {
  const [CreatedAt, ExpiresAt] = [daysLeft - days, daysLeft].map((offset) =>
    new Date(cluster.nowMs + offset * dayMs).toISOString(),
  )
  cluster.put('user', id, { Name: 'ci', Role: 'deployer', CreatedAt, ExpiresAt })
}

test('a short-lived user is reported 14 days ahead, and is advised to keep its lifetime', async () => {
  const cluster = new NotifiedCluster()
  issue(cluster, 'a', 30)
  await expectEvents(cluster)
  await cluster.jump(17 * 86_400)
  await expectEvents(cluster, /^The certificate of user ci expires at /)
  assert.match(expiriesOf(cluster.catalog)[0]?.remedy ?? '', /--role deployer --expiry 30d -o/)
  issue(cluster, 'b', 30)
  await expectEvents(cluster, /^Resolved: /)
})

test('a user is reported 30 days ahead and at its expiry, until it is renewed', async () => {
  const cluster = new NotifiedCluster()
  issue(cluster, 'a', 31, 365)
  await expectEvents(cluster)
  await cluster.jump(2 * 86_400)
  await expectEvents(cluster, /^The certificate of user ci expires at /)
  await cluster.jump(30 * 86_400)
  await expectEvents(cluster, /^The certificate of user ci expired at /)
  issue(cluster, 'b', 365)
  await expectEvents(cluster, /^Resolved: /)
  assert.equal(problemsOf(cluster, 'certificates'), '')
})

test('a stored CA is reported, unless its bundle has a successor', async () => {
  const cluster = new NotifiedCluster()
  const old = selfSigned([], cluster.nowMs - 80 * dayMs).cert
  const successor = selfSigned([], cluster.nowMs).cert
  const serversTransports = { nas: { rootCAs: [old] }, renewed: { rootCAs: [old, successor] } }
  const Dynamic = { http: { serversTransports } }
  cluster.put('edge', edgeId, {
    ...defaultEdgeSettings,
    Enabled: true,
    Acme: { CaPem: old },
    Dynamic,
  })
  cluster.put('receiver', 'private', { ID: 'private', Name: 'private', CaPem: old })
  await expectEvents(
    cluster,
    /^The CA of the ACME server expires/,
    /^The CA of the servers transport nas expires/,
    /^The CA of receiver private expires/,
  )
  assert.equal(problemsOf(cluster, 'certificates').split('\n').length, 3)
})

test("a worker's late renewal is reported", async () => {
  const cluster = new NotifiedCluster()
  cluster.addNode('w1')
  const validity = (daysLeft: number) => {
    const notAfterMs = cluster.nowMs + daysLeft * dayMs
    return { certificate: { notBeforeMs: notAfterMs - 90 * dayMs, notAfterMs } }
  }
  patchRecord(cluster, 'w1', validity(20))
  await expectEvents(cluster)
  patchRecord(cluster, 'w1', validity(10))
  await expectEvents(cluster, /^The certificate of node w1 was not renewed in time/)
})

test('a fault of a host is reported, and is over only when the node says so', async () => {
  const cluster = new NotifiedCluster()
  const unchecked = cluster.nodeRecords.get(idOf('n2'))
  assert.ok(unchecked)
  patchRecord(cluster, 'n2', {
    hostFaults: ['replaced-files', 'rules-flushed', 'of-a-later-version'],
  })
  await expectEvents(cluster, /^Node n2 has lost its engine's firewall rules/)
  await cluster.run(1650, 50)
  await expectEvents(cluster, /^Node n2 needs a restart of meshd/)
  cluster.nodeRecords.set(idOf('n2'), unchecked)
  await expectEvents(cluster)
  patchRecord(cluster, 'n2', { hostFaults: [] })
  await expectEvents(cluster, /^Resolved: /, /^Resolved: /)
})

test('a scheduled job whose only node was removed is reported before its next run', async () => {
  const cluster = new NotifiedCluster()
  cluster.addNode('w1')
  const Placement = { Constraints: ['node.hostname==w1'] }
  const TaskTemplate = { ContainerSpec: { Image: 'nginx' }, Placement }
  cluster.addService('agent', {
    Mode: { ReplicatedJob: {} },
    Labels: { 'mesh.job.schedule': '0 0 1 1 *' },
    TaskTemplate,
  })
  await expectEvents(cluster)
  cluster.remove('node', idOf('w1'))
  await expectEvents(cluster, /^Service agent refers to something that does not exist/)
  assert.match(problemsOf(cluster, 'services'), /^no node meets .* agent, node.hostname==w1$/)
})

test('a route whose middleware was removed, and an edge without a node, are reported', async () => {
  const cluster = new NotifiedCluster()
  const settings = { ...defaultEdgeSettings, Enabled: true }
  const Dynamic = { http: { middlewares: { zip: { compress: {} } } } }
  cluster.put('edge', edgeId, { ...settings, Dynamic })
  const Labels = {
    'traefik.enable': 'true',
    'traefik.http.routers.web.rule': 'Host(`a.test`)',
    'traefik.http.routers.web.middlewares': 'zip@file',
    'traefik.http.services.web.loadbalancer.server.port': '80',
  }
  cluster.addService('web', { Labels })
  await expectEvents(cluster)
  cluster.put('edge', edgeId, { ...settings, Constraints: ['node.labels.edge==true'] })
  await expectEvents(cluster, /^No node serves the edge/, /^The edge does not serve a route of web/)
})

test('the doctor calls a service ok only while a live node reports each of its processes', async () => {
  const cluster = new NotifiedCluster()
  const status = (): string[] =>
    reportOf(cluster).Checks.flatMap((it) => (it.Name === 'services' ? describeStatus(it) : []))
  cluster.addService('web')
  await cluster.run(10)
  assert.deepEqual(status(), ['ok'])
  for (const name of ['n1', 'n2', 'n3']) cluster.setMember(name, 'dead')
  assert.deepEqual(status(), ['partly checked'])
  for (const name of ['n1', 'n2', 'n3']) cluster.setMember(name, 'alive')
  cluster.failingImages.add('broken')
  cluster.addService('worker', { TaskTemplate: { ContainerSpec: { Image: 'broken' } } })
  await cluster.run(60)
  assert.match(problemsOf(cluster, 'services'), /^service worker (keeps crashing|cannot start)/)
})

test('a port that a node cannot open is reported, until that node says otherwise', async () => {
  const cluster = new NotifiedCluster()
  patchRecord(cluster, 'n2', { portConflicts: { 8080: 'in use', '53/udp': 'in use', more: '9' } })
  await expectEvents(cluster, /^Node n2 cannot open port 8080 and 53\/udp$/)
  patchRecord(cluster, 'n2', { portConflicts: {} })
  await expectEvents(cluster, /^Resolved: /)
})

test('a service that runs but keeps answering with errors is reported, and no unknown id', async () => {
  const cluster = new NotifiedCluster()
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  cluster.addService('web', { Labels: { 'mesh.route': 'a.test:80' } })
  await cluster.run(10)
  const ids = tasksOf(cluster.view.catalog).map(({ serviceId }) => serviceId)
  patchRecord(cluster, 'n2', { failingBackends: [...ids, 'run this command'] })
  await cluster.run(60)
  await expectEvents(cluster, /^Requests to service web keep failing$/)
  assert.match(problemsOf(cluster, 'routes'), /^requests to service web keep failing.* on n2, .*$/)
  patchRecord(cluster, 'n2', { failingBackends: [] })
  await expectEvents(cluster, /^Resolved: /)
})

test('a site whose clients keep leaving is reported with the command that limits it', async () => {
  const cluster = new NotifiedCluster()
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  cluster.addService('web', { Labels: { 'mesh.route': 'a.test:80' } })
  await cluster.run(10)
  patchRecord(cluster, 'n2', { unansweredBackends: [cluster.service('web').id, 'unknown'] })
  await cluster.run(60)
  await expectEvents(cluster, /^Most clients of service web leave before it answers$/)
  const finding = reportOf(cluster).Findings.find(({ Check }) => Check === 'routes')
  assert.equal(finding?.Severity, 'error')
  assert.match(finding.Remedy, /`meshctl service update --label-add mesh.max-requests=N web`/)

  patchRecord(cluster, 'n2', { unansweredBackends: [] })
  await expectEvents(cluster, /^Resolved: /)
})

test('a site that has a limit already is not told to set one', async () => {
  const cluster = new NotifiedCluster()
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  cluster.addService('web', { Labels: { 'mesh.route': 'a.test:80', 'mesh.max-requests': '4' } })
  await cluster.run(10)
  const ids = [cluster.service('web').id]
  patchRecord(cluster, 'n2', { unansweredBackends: ids })
  const finding = reportOf(cluster).Findings.find(({ Check }) => Check === 'routes')
  assert.match(
    finding?.Remedy ?? '',
    /^it has mesh.max-requests already; .*service restart web.*tap web --summary/,
  )

  patchRecord(cluster, 'n2', { failingBackends: ids })
  assert.match(problemsOf(cluster, 'routes'), /keep failing.* at its mesh.max-requests get 503$/)
})

test('failures that have paused on every node are a warning with their age', async () => {
  const cluster = new NotifiedCluster()
  cluster.addService('web')
  await cluster.run(10)
  const { id } = cluster.service('web')
  const findings = (): string[] =>
    reportOf(cluster)
      .Findings.filter(({ Problem }) => Problem.startsWith('requests to'))
      .map(({ Severity, Problem }) => `${Severity}: ${Problem.split(':')[0]}`)
  const pausedFor = (ageMs: number) => [{ id, atMs: cluster.nowMs - ageMs }]

  patchRecord(cluster, 'n2', { failingBackends: [id], failedUntil: pausedFor(70_000) })
  patchRecord(cluster, 'n3', { failingBackends: [id] })
  assert.deepEqual(findings(), ['error: requests to service web keep failing'])
  patchRecord(cluster, 'n3', { failedUntil: pausedFor(40_000) })
  assert.deepEqual(findings(), ['warning: requests to service web failed until 40 s ago'])
})

test('failing requests are not resolved by the loss of the last ready task, the leader or their node', async () => {
  const cluster = new NotifiedCluster()
  cluster.addService('web')
  await cluster.run(10)
  patchRecord(cluster, 'n2', { failingBackends: [cluster.service('web').id] })
  await cluster.run(60)
  await expectEvents(cluster, /^Requests to service web keep failing$/)

  patchTasks(cluster, { serving: false })
  cluster.leader = 'n3'
  await expectEvents(cluster)
  cluster.stopDaemon('n2')
  await expectEvents(cluster, /^Node n2 is down$/)
  await expectEvents(cluster, /^Resolved: Requests/)
})

test("failing requests name their route's login server as a possible cause", async () => {
  const cluster = new NotifiedCluster()
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  const Labels = {
    'traefik.enable': 'true',
    'traefik.http.routers.web.rule': 'Host(`a.test`)',
    'traefik.http.routers.web.middlewares': 'sso',
    'traefik.http.middlewares.sso.forwardauth.address': 'https://sso.example.com/check?token=x',
    'traefik.http.services.web.loadbalancer.server.port': '80',
  }
  cluster.addService('web', { Labels })
  cluster.addService('open', { Labels: { 'mesh.route': 'b.test:80' } })
  await cluster.run(10)
  const failingBackends = tasksOf(cluster.view.catalog).map(({ serviceId }) => serviceId)
  patchRecord(cluster, 'n2', { failingBackends })
  assert.match(problemsOf(cluster, 'routes'), /service web .* login server sso.example.com$/m)
  assert.match(problemsOf(cluster, 'routes'), /service open .* a broken response$/m)
})

test('the doctor shows OOM kills for a day, and only repeated kills are notified', async () => {
  const cluster = new NotifiedCluster()
  const service = cluster.addService('jobs', { TaskTemplate: limitedTo(32) })
  const report = (node: string, count: number): void => {
    const kills = { service, limitBytes: 32 * 2 ** 20, count, lastAtMs: cluster.nowMs }
    patchRecord(cluster, node, { oomKills: [kills, { ...kills, service: 'run this command' }] })
  }
  await cluster.run(10)
  report('n1', 2)
  await expectEvents(cluster)
  assert.equal(
    problemsOf(cluster, 'services'),
    'the kernel has killed 2 processes of service jobs for lack of memory: on n1 within a day, the last 2 minutes ago; its tasks had a memory limit of 32MiB',
  )
  assert.match(
    reportOf(cluster)
      .Findings.map((it) => it.Remedy)
      .join(),
    /--limit-memory 64M jobs`/,
  )

  report('n2', 1)
  await expectEvents(cluster, /^The kernel has killed 3 processes of service jobs /)
  await cluster.jump(3600)
  await expectEvents(cluster, /^Resolved: /)
  assert.match(problemsOf(cluster, 'services'), /3 processes .* on n1 and n2 /)
  await cluster.jump(23 * 3600)
  assert.equal(problemsOf(cluster, 'services'), '')
})

test('a new memory limit resolves the alert about OOM kills, and leaves a note', async () => {
  const cluster = new NotifiedCluster()
  const service = cluster.addService('jobs')
  await cluster.run(10)
  patchRecord(cluster, 'n1', {
    oomKills: [{ service, limitBytes: 0, count: 3, lastAtMs: cluster.nowMs }],
  })
  await expectEvents(cluster, /^The kernel has killed 3 processes/)

  cluster.patchSpec('jobs', { TaskTemplate: limitedTo(64) })
  await expectEvents(cluster, /^Resolved: /)
  assert.equal(problemsOf(cluster, 'services'), '')
  const notes = reportOf(cluster).Checks.flatMap(({ Notes = [] }) => Notes)
  assert.match(
    notes.join('\n'),
    /3 processes .* had no memory limit; the limit has changed since$/m,
  )
})

test('a target port that no task opens is reported, but not a slow start', async () => {
  const cluster = new NotifiedCluster()
  cluster.addService('web')
  await cluster.run(10)
  patchTasks(cluster, { closedPorts: '80' })
  await expectEvents(cluster)
  await cluster.run(120)
  await expectEvents(cluster, /^No task of service web listens on port 80$/)
})

test('a route without a task is one error with its cause, unless the service is meant to have none', async () => {
  const cluster = new NotifiedCluster()
  const findings = (...activeServices: string[]): string[] => {
    const { view, nowMs } = cluster
    const routes = examineRoutes(view, new Map(), idOf('n1'))
    return diagnose(doctorChecks, examinationOf({ view, nowMs, routes, activeServices }))
      .Findings.filter(({ Check }) => Check === 'routes' || Check === 'services')
      .map(({ Severity, Problem }) => `${Severity}: ${Problem}`)
  }
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  cluster.addService('web', { Labels: { 'mesh.route': 'a.test:80' } })
  await cluster.run(10)
  assert.deepEqual(findings('web'), [])
  patchTasks(cluster, {
    closedPorts: '80',
    err: 'closed',
    errCode: 'ports-closed',
    listeners: ['3000'],
  })
  assert.deepEqual(findings('web'), [
    'error: nothing serves route a.test@mesh: the tasks of web do not listen on port 80; they listen on 3000',
  ])
  assert.deepEqual(findings(), [])
  await expectEvents(cluster, /^No task of service web listens on port 80$/)

  cluster.failingImages.add('broken')
  const TaskTemplate = { ContainerSpec: { Image: 'broken' } }
  cluster.addService('api', { Labels: { 'mesh.route': 'b.test:80' }, TaskTemplate })
  await cluster.run(300)
  assert.match(
    findings('api').join('\n'),
    /^error: nothing serves route b.test@mesh: service api (keeps|cannot).*$/,
  )
  await expectEvents(cluster, /^Service api (keeps|cannot)/)
})

test('a task that never becomes ready is reported after minutes, if a port leads to it', async (t) => {
  const cluster = new NotifiedCluster()
  const report = cluster.report.bind(cluster)
  const stuck: typeof report = (task, state) =>
    report(task, state === 'running' ? 'starting' : state)
  t.mock.method(cluster, 'report', stuck)
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  cluster.addService('web', { Labels: { 'mesh.route': 'a.test:80' } })
  cluster.addService('worker')
  await cluster.run(120)
  await expectEvents(cluster)
  await expectEvents(cluster, /^Service web has no ready task/)
  t.mock.restoreAll()
  await expectEvents(cluster, /^Resolved: /)
})

test('a site whose task has exited with 0 and is not restarted is reported', async () => {
  const cluster = new NotifiedCluster()
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  const RestartPolicy = { Condition: 'on-failure' } as const
  const TaskTemplate = { ContainerSpec: { Image: 'i' }, RestartPolicy }
  cluster.addService('web', { Labels: { 'mesh.route': 'a.test:80' }, TaskTemplate })
  cluster.addService('setup', { TaskTemplate })
  await cluster.run(10)
  for (const task of tasksOf(cluster.view.catalog)) cluster.report(task, 'complete')
  await cluster.run(300)
  await expectEvents(cluster, /^Service web has no ready task/)
})

test('a closed port that no route uses is not reported', async () => {
  const cluster = new NotifiedCluster()
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  const Labels = {
    'traefik.enable': 'true',
    'traefik.http.routers.a.rule': 'Host(`a.test`)',
    'traefik.http.routers.a.service': 'noop@internal',
    'traefik.http.services.dummy.loadbalancer.server.port': '9999',
  }
  cluster.addService('web', { Labels })
  await cluster.run(10)
  patchTasks(cluster, { closedPorts: '9999' })
  await cluster.run(400)
  await expectEvents(cluster)
})

test('a paused task is reported', async () => {
  const cluster = new NotifiedCluster()
  cluster.addService('web')
  await cluster.run(10)
  patchTasks(cluster, { isPaused: true, serving: false })
  await expectEvents(cluster, /^Service web has a paused task on n\d$/)
  assert.match(problemsOf(cluster, 'services'), /^service web has a paused task/)
  patchTasks(cluster, { isPaused: false, serving: true })
  await expectEvents(cluster, /^Resolved: /)
})

test('the doctor reports a global service that fits on some nodes only, or on none', async () => {
  const cluster = new NotifiedCluster()
  cluster.addNode('large', { memoryBytes: 2 ** 40 })
  const Resources = { Reservations: { MemoryBytes: 2 ** 39 } }
  const TaskTemplate = { ContainerSpec: { Image: 'nginx' }, Resources }
  cluster.addService('big', { Mode: { Global: {} }, TaskTemplate })
  await cluster.run(10)
  assert.equal(statusOf(cluster, 'services'), 'warning')
  cluster.remove('node', idOf('large'))
  await cluster.run(10)
  assert.equal(statusOf(cluster, 'services'), 'error')
  assert.match(
    problemsOf(cluster, 'services'),
    /^service big cannot be placed: 3 nodes: .*memory[^\n]*$/,
  )
})

test('a job whose node is removed during a run has one finding, which names the constraint', async () => {
  const cluster = new NotifiedCluster()
  cluster.addNode('w1')
  cluster.addService('dump', {
    Mode: { ReplicatedJob: {} },
    Labels: { 'mesh.job.schedule': '* * * * *' },
    TaskTemplate: {
      ContainerSpec: { Image: 'nginx' },
      Placement: { Constraints: ['node.hostname==w1'] },
    },
  })
  await cluster.run(70)
  assert.equal(statusOf(cluster, 'jobs'), 'ok')
  patchTasks(cluster, { pid: 0 })
  assert.equal(statusOf(cluster, 'jobs'), 'partly checked')
  cluster.remove('node', idOf('w1'))
  await cluster.run(300)
  const titles = cluster.take().flat().toSorted()
  assert.deepEqual(titles, [
    'Job dump is overdue',
    'Service dump refers to something that does not exist',
  ])
  assert.match(
    problemsOf(cluster, 'jobs'),
    /^job dump is overdue: .* waits for a node: .*w1[^\n]*$/,
  )
  assert.equal(problemsOf(cluster, 'services'), '')
})

test('a route whose entry point does not exist is reported', async () => {
  const cluster = new NotifiedCluster()
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true })
  const Labels = {
    'traefik.enable': 'true',
    'traefik.http.routers.web.entrypoints': 'missing',
    'traefik.http.services.web.loadbalancer.server.port': '80',
  }
  cluster.addService('web', { Labels })
  await expectEvents(cluster, /^The edge does not serve a route of web/)
})
