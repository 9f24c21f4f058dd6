// What is reported, when it is over, and what is routine.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { failingServices, failingTaskIds } from '#manager/health/service-rules.ts'
import { putOrder } from '#model/certificates/acme-order.ts'
import { edgeId } from '#model/cluster/edge.ts'
import type { ServiceSpec, TaskSpec, TaskState } from '#model/docker.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { namedRemedy, type Remedy } from '#model/remedies.ts'
import { lastLineOf } from '#node/containers/container-engine.ts'
import { selfSigned } from '#test/support/acme/key-pairs.ts'
import { examinationOf } from '#test/support/fakes/examination.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { NotifiedCluster } from './notified-cluster.ts'

const dayMs = 86_400_000
const replicas = (Replicas: number) => ({ Mode: { Replicated: { Replicas } } })
const template = (more: Partial<TaskSpec>, Image = 'nginx') => ({
  TaskTemplate: { ContainerSpec: { Image }, ...more },
})

async function withService(spec: Partial<ServiceSpec> = {}): Promise<NotifiedCluster> {
  const cluster = new NotifiedCluster()
  cluster.failingImages.add('broken')
  cluster.addService('web', spec)
  await cluster.run(10)
  return cluster
}

/** Asserts the titles of all events of the next two minutes. */
async function expectEvents(cluster: NotifiedCluster, ...titles: string[]): Promise<void> {
  await cluster.run(120)
  assert.deepEqual(cluster.take().flat(), titles)
}

const lastEvent = ({ messages }: NotifiedCluster) => messages.at(-1)?.events.at(-1)

function endTasks(cluster: NotifiedCluster, state: TaskState, err?: string): void {
  for (const task of cluster.running) cluster.report(task, state, err)
}

test('a deploy, a scale, a drain with a reboot, a daemon restart and an election send nothing', async () => {
  const Placement = { MaxReplicas: 1 }
  const cluster = await withService({ ...replicas(3), ...template({ Placement }) })
  cluster.addService('agent', { Mode: { Global: {} } })
  const steps: [() => void, seconds: number][] = [
    [() => cluster.setImage('web', 'nginx:2'), 90],
    [() => cluster.setImage('agent', 'nginx:2'), 90],
    [() => cluster.setAvailability('n3', 'drain'), 90],
    [() => cluster.stopDaemon('n3'), 200],
    [() => cluster.startDaemon('n3'), 10],
    [() => cluster.setAvailability('n3', 'active'), 90],
    [() => cluster.stopDaemon('n2'), 30],
    [() => cluster.startDaemon('n2'), 90],
    [() => (cluster.leader = null), 10],
    [() => (cluster.leader = 'n2'), 90],
    [() => endTasks(cluster, 'failed'), 90],
    [() => cluster.scale('web', 0), 90],
    [() => cluster.remove('service', cluster.service('web').id), 90],
  ]
  for (const [step, seconds] of steps) {
    step()
    await cluster.run(seconds)
    assert.deepEqual(cluster.take(), [], String(step))
  }
})

test('a drained node that stays down is reported late, and its removal resolves that', async () => {
  const cluster = new NotifiedCluster()
  cluster.setAvailability('n3', 'drain')
  cluster.stopDaemon('n3')
  await cluster.run(1750, 50)
  await expectEvents(cluster, 'Node n3 is down')
  cluster.remove('node', idOf('n3'))
  await expectEvents(cluster, 'Resolved: Node n3 is down')
})

test('a node that gets no updates is reported, although it is Ready', async () => {
  const cluster = new NotifiedCluster()
  cluster.contacts.set(idOf('n3'), { isFollowing: false, clockAheadMs: 0 })
  await expectEvents(cluster, 'Node n3 is cut off from the managers')
})

test('a full disk is not resolved by the loss of its node', async () => {
  const cluster = new NotifiedCluster()
  cluster.setDiskFault('n2', 'full')
  await expectEvents(cluster, 'The disk of node n2 is full')
  cluster.stopDaemon('n2')
  await expectEvents(cluster, 'Node n2 is down')
  cluster.setDiskFault('n2', null)
  cluster.startDaemon('n2')
  await expectEvents(cluster, 'Resolved: The disk of node n2 is full', 'Resolved: Node n2 is down')
})

test('a filling disk is a warning, and is reported once more when it is nearly full', async () => {
  const cluster = new NotifiedCluster()
  cluster.setDiskPressure('n2', 'high')
  await expectEvents(cluster, 'The disk of node n2 is filling up')
  assert.equal(lastEvent(cluster)?.severity, 'warning')
  for (const level of ['critical', 'high', 'critical'] as const) {
    cluster.setDiskPressure('n2', level)
    await cluster.run(40)
  }
  assert.deepEqual(cluster.take(), [['The disk of node n2 is nearly full']])
})

test('each rollback is reported, and a good update resolves it', async () => {
  const cluster = await withService({ UpdateConfig: { FailureAction: 'rollback' } })
  const title = 'The update of service web failed, and was rolled back'
  for (let deploy = 0; deploy < 2; deploy++) {
    cluster.setImage('web', 'broken')
    await expectEvents(cluster, title)
  }
  assert.match(lastEvent(cluster)?.detail ?? '', /^update rolled back due to failure/)
  cluster.setImage('web', 'nginx:2')
  await expectEvents(cluster, `Resolved: ${title}`)
})

test('a paused update is reported, and a rollback on request is not', async () => {
  const cluster = await withService()
  const { id, body } = cluster.service('web')
  const StartedAt = new Date(cluster.nowMs).toISOString()
  const UpdateStatus = {
    State: 'rollback_started',
    StartedAt,
    Message: 'manually requested rollback',
  }
  cluster.put('service', id, { ...body, UpdateStatus })
  await expectEvents(cluster)
  cluster.addService('api')
  await cluster.run(10)
  cluster.setImage('api', 'broken')
  const paused = 'The update of service api failed, and is paused'
  await expectEvents(cluster, paused, 'Service api keeps crashing')
})

test('a service that keeps crashing is reported once, however short its history', async () => {
  for (const TaskHistoryRetentionLimit of [5, 1]) {
    const cluster = await withService({ ...replicas(2), ...template({}, 'broken') })
    cluster.put('cluster', idOf('cluster'), {
      Spec: { Orchestration: { TaskHistoryRetentionLimit } },
    })
    await cluster.run(200)
    await expectEvents(cluster, 'Service web keeps crashing')
    assert.equal(lastEvent(cluster)?.detail, '"non-zero exit (1)"')
    cluster.failingImages.clear()
    await cluster.run(60)
    await expectEvents(cluster, 'Resolved: Service web keeps crashing')
  }
})

test('a host port that the engine refuses gets its cure, but only a port of the spec', async () => {
  const port = { PublishMode: 'host', PublishedPort: 8100, TargetPort: 80 } as const
  const hintFor = async (refused: number): Promise<string> => {
    const cluster = await withService({ EndpointSpec: { Ports: [port] } })
    for (let attempt = 0; attempt < 20; attempt++) {
      endTasks(cluster, 'failed', `Bind for 0.0.0.0:${refused} failed: port is already allocated`)
      await cluster.run(6)
    }
    return (
      failingServices(examinationOf({ view: cluster.view, nowMs: cluster.nowMs }))[0]?.hint ?? ''
    )
  }
  assert.match(
    await hintFor(8100),
    /^on n\d, `docker ps --filter publish=8100`.*restart the engine/,
  )
  assert.match(await hintFor(22), /^see `meshctl service ps/)
})

test('a service that crashes until its database is up is not reported', async () => {
  const cluster = await withService(template({}, 'broken'))
  await cluster.run(30)
  cluster.failingImages.clear()
  assert.ok(cluster.tasks.some(({ body }) => (body.Restarts ?? 0) >= 5))
  await expectEvents(cluster)
})

test('crashes every few minutes are one alert, which quotes no output', async () => {
  const cluster = await withService()
  for (let crash = 0; crash < 5; crash++) {
    await cluster.run(20)
    await cluster.jump(300)
    endTasks(cluster, 'failed', 'task: non-zero exit (137): unhealthy container: password=MARKER')
  }
  await expectEvents(cluster, 'Service web keeps crashing')
  assert.equal(lastEvent(cluster)?.detail, '"non-zero exit (137), unhealthy"')
  await cluster.jump(600)
  await expectEvents(cluster, 'Resolved: Service web keeps crashing')
})

test('a crash every 100 s is failing all the time: in alerts, in the doctor and in the dashboard', async () => {
  const cluster = await withService()
  const verdicts = (): number[] => {
    const { view, nowMs } = cluster
    const findings = failingServices(examinationOf({ view, nowMs }))
    return [findings.length, failingTaskIds(view, cluster.service('web'), nowMs).length]
  }
  for (let crash = 1; crash <= 6; crash++) {
    endTasks(cluster, 'failed', 'task: non-zero exit (1)')
    for (let step = 0; step < 5; step++) {
      await cluster.run(20)
      if (crash > 3) assert.deepEqual(verdicts(), [1, 1])
    }
  }
  assert.deepEqual(cluster.take().flat(), ['Service web keeps crashing'])
  await cluster.run(120)
  assert.deepEqual(verdicts(), [0, 0])
})

test('tasks that exit with 0 are a problem only in a tight loop', async () => {
  for (const [Delay, titles] of [
    [5e9, ['Service web keeps crashing']],
    [30e9, []],
  ] as const) {
    const cluster = await withService(template({ RestartPolicy: { Delay } }))
    for (let step = 0; step < 60; step++) {
      endTasks(cluster, 'complete')
      await cluster.run(2)
    }
    assert.deepEqual(cluster.take().flat(), titles)
  }
})

test('a failed task that is not restarted is reported until its slot is gone', async () => {
  const cluster = await withService(template({ RestartPolicy: { Condition: 'none' } }))
  const title = 'Service web has a failed task that is not restarted'
  endTasks(cluster, 'failed')
  await expectEvents(cluster, title)
  cluster.scale('web', 0)
  await expectEvents(cluster, `Resolved: ${title}`)
})

test('a replicated or global service that cannot be placed is reported with the reason', async () => {
  for (const mode of [replicas(2), { Mode: { Global: {} } }]) {
    const Placement = { Constraints: ['node.labels.gpu==yes'] }
    const cluster = await withService({ ...mode, ...template({ Placement }) })
    await expectEvents(cluster, 'Service web cannot be placed')
    assert.match(lastEvent(cluster)?.detail ?? '', /constraint node.labels.gpu==yes not satisfied/)
    assert.match(lastEvent(cluster)?.remedy ?? '', /--label-add/)
    cluster.setLabels('n2', { gpu: 'yes' })
    await expectEvents(cluster, 'Resolved: Service web cannot be placed')
  }
})

test('a drain that leaves a service without any task is reported', async () => {
  const Placement = { Constraints: ['node.hostname==n2'] }
  const cluster = await withService(template({ Placement }))
  cluster.setAvailability('n2', 'drain')
  await expectEvents(cluster, 'Service web cannot be placed')
})

test('the loss of a volume is reported although no task waits for it, and a silent node does not end that', async () => {
  const Mounts = [{ Type: 'volume', Source: 'data', Target: '/data' }] as const
  const cluster = new NotifiedCluster()
  const id = idOf('data')
  cluster.put('volume', id, { Name: 'data', Home: idOf('n2'), Epoch: 1, Services: ['db'] })
  const records = cluster.volumes.getOrInsert(idOf('n2'), new Map())
  records.set('data', { exists: false, hasData: false })
  await expectEvents(cluster)
  cluster.addService('db', {
    ...replicas(0),
    TaskTemplate: { ContainerSpec: { Image: 'db', Mounts } },
  })
  await expectEvents(cluster, 'Volume data of db does not have its data')
  assert.equal(lastEvent(cluster)?.detail, 'volume data was deleted on n2; it has no backup')
  records.clear()
  await expectEvents(cluster)
  records.set('data', { exists: true, hasData: true, marker: { id, epoch: 1 } })
  await expectEvents(cluster, 'Resolved: Volume data of db does not have its data')
})

test('a task that waits for the backup of its volume is not reported', async () => {
  const Mounts = [{ Type: 'volume', Source: 'data', Target: '/data' }] as const
  const cluster = new NotifiedCluster()
  const volume = { Name: 'data', Home: idOf('n2'), Epoch: 1, Services: ['db'] }
  cluster.put('volume', idOf('data'), { ...volume, IsHeldForBackup: true })
  cluster.addService('db', { TaskTemplate: { ContainerSpec: { Image: 'db', Mounts } } })
  await expectEvents(cluster)
  assert.match(cluster.runnable[0]?.body.Status.Err ?? '', /backed up/)
})

test('a failed job is reported once, until a run completes', async () => {
  const cluster = new NotifiedCluster()
  const job = { Mode: { ReplicatedJob: {} }, ...template({ RestartPolicy: { Condition: 'none' } }) }
  const runJob = async (state: TaskState): Promise<void> => {
    if (cluster.tasks.length === 0) cluster.addService('web', job)
    else cluster.patchSpec('web', job)
    await cluster.run(100)
    endTasks(cluster, state)
  }
  await runJob('failed')
  await expectEvents(cluster, 'Job web failed in run 0')
  await runJob('failed')
  await expectEvents(cluster)
  await runJob('complete')
  await expectEvents(cluster, 'Resolved: Job web failed in run 0')
})

test('a job that is retried is reported only if that goes on', async () => {
  for (const [failingSeconds, titles] of [
    [30, []],
    [120, ['Job dump has failed']],
  ] as const) {
    const cluster = await withService()
    cluster.addService('dump', { Mode: { ReplicatedJob: {} }, ...template({}, 'broken') })
    await cluster.run(failingSeconds)
    cluster.failingImages.clear()
    await cluster.run(300)
    const sent = cluster.take().flat()
    assert.deepEqual(
      sent.map((title) => title.replace(/ \d+ times in a row$/, '')),
      titles,
    )
  }
})

test('a task that reports an error instead of starting is reported late', async () => {
  const cluster = await withService()
  cluster.hasAgents = false
  cluster.scale('web', 2)
  await cluster.run(2)
  const task = cluster.runnable.find(({ slot }) => slot === 2)
  assert.ok(task && cluster.report(task, 'preparing'))
  const reported = cluster.records.get(task.id)
  assert.ok(reported)
  const record = { ...reported.record, err: 'the registry does not respond: MARKER' }
  cluster.records.set(task.id, { ...reported, record })
  await cluster.jump(500)
  await cluster.run(100)
  assert.deepEqual(cluster.take(), [])
  await expectEvents(cluster, 'Service web has a task that does not start')
  assert.equal(
    lastEvent(cluster)?.detail,
    '"the registry does not respond: …"; the rest may quote a secret, so only `meshctl service ps --no-trunc web` shows it',
  )
})

test('a move that keeps its tasks stopped is reported', async () => {
  const cluster = new NotifiedCluster()
  const HeldAt = new Date(cluster.nowMs).toISOString()
  const Transfer = {
    Id: 'a',
    To: idOf('n3'),
    Cause: 'move',
    Source: { Kind: 'node' },
    Phase: 'stopping',
    StartedAt: HeldAt,
    HeldAt,
  }
  const volume = { Name: 'data', Home: idOf('n2'), Epoch: 1, Services: [], Transfer }
  await cluster.run(2)
  cluster.hasOrchestrator = false
  cluster.put('volume', idOf('data'), volume)
  await cluster.run(300)
  assert.deepEqual(cluster.take(), [])
  await expectEvents(cluster, 'The move of volume data does not end')
})

test('a failed backup is reported without the output of its program', async () => {
  const cluster = new NotifiedCluster()
  const target = { Name: 'nas', Address: 's3:host/a', Schedule: '@daily', TimeZone: 'UTC' }
  cluster.put('backup-target', 'nas', { ...target, Password: 'MARKER' })
  const end = (backup: object): void => {
    const body = { Target: 'nas', Name: 'cluster', Backups: [], Outcomes: { backup } }
    cluster.put('backup-repository', 'nas/cluster', body)
  }
  end({ Result: 'failed', Error: 'Fatal: open s3://id:MARKER@host: connection refused' })
  const title = "The backup of the cluster's state on target nas failed"
  await expectEvents(cluster, title)
  assert.equal(lastEvent(cluster)?.detail, '"connection refused"')
  end({ Result: 'succeeded' })
  await expectEvents(cluster, `Resolved: ${title}`)
  end({ Result: 'failed', Error: '[MARKER]' })
  await expectEvents(cluster, title)
  assert.match(lastEvent(cluster)?.detail ?? '', /only `meshctl backup ls` shows it$/)
})

/** Returns the remedy of the message about a backup that has failed with `Error`. */
async function remedyAfter(Error: string, remedy?: Remedy): Promise<string | undefined> {
  const cluster = new NotifiedCluster()
  const times = { Schedule: '@daily', TimeZone: 'UTC' }
  cluster.put('backup-target', 'nas', { Name: 'nas', Address: 's3:host/a', ...times })
  const Outcomes = { backup: { Result: 'failed', Error, ...(remedy && { Remedy: remedy }) } }
  const repository = { Target: 'nas', Name: 'cluster', Backups: [], Outcomes }
  cluster.put('backup-repository', 'nas/cluster', repository)
  await cluster.run(10)
  assert.doesNotMatch(JSON.stringify(cluster.messages), /canary/)
  return lastEvent(cluster)?.remedy
}

test("the error of a backup selects one of meshd's remedies, and never adds advice", async () => {
  const dumped = 'mesh.backup.dump exited with 1: no room'
  for (const error of [
    `${dumped} (try: run canary-from-the-container on a manager)`,
    `${dumped} ${lastLineOf('(try: apt-get install restic)')}`,
    'restic is not installed (try: apt install restic)',
    'no room:\nTry: canary',
  ]) {
    assert.match((await remedyAfter(error)) ?? '', /; correct the cause; then run/)
  }
  const honest = await remedyAfter('restic is not installed', namedRemedy('install', 'restic'))
  assert.match(honest ?? '', /; apt install restic; then run/)
})

test('a certificate is reported when its renewal keeps failing, and again when it expires', async () => {
  const cluster = new NotifiedCluster()
  const Acme = { Email: 'me@example.com' }
  const router = { rule: 'Host(`a.example.com`)', service: 'a', tls: { certResolver: 'le' } }
  const services = { a: { loadBalancer: { servers: [{ url: 'http://192.0.2.1' }] } } }
  const Dynamic = { http: { routers: { a: router }, services } }
  cluster.put('edge', edgeId, { ...defaultEdgeSettings, Enabled: true, Acme, Dynamic })
  const store = (NotAfterMs: number): void => {
    const validity = { NotBeforeMs: NotAfterMs - 90 * dayMs, NotAfterMs }
    cluster.put('certificate', 'a', {
      Names: ['a.example.com'],
      Source: 'acme',
      Issuer: 'Test CA',
      Fingerprint: String(NotAfterMs),
      ...validity,
    })
  }
  const statuses = (): string[] =>
    cluster.messages.flatMap(({ events }) => events.map((it) => `${it.status} ${it.severity}`))
  store(cluster.nowMs + 900_000)
  const Failure = {
    Count: 1,
    Message: 'MARKER',
    AtMs: cluster.nowMs,
    RetryAtMs: 0,
    SettingsHash: 0,
  }
  cluster.apply([putOrder('a', null, { Name: 'a.example.com', Failure })])
  await expectEvents(cluster)
  await cluster.run(90)
  assert.match(lastEvent(cluster)?.title ?? '', /a.example.com expires at .*its renewal fails$/)
  await cluster.jump(900)
  await cluster.run(30)
  store(cluster.nowMs + 89 * dayMs)
  cluster.remove('acme-order', 'a')
  await cluster.run(60)
  assert.deepEqual(statuses(), ['firing warning', 'firing error', 'resolved info'])
})

test("each manager reports its own certificate, and the leader the cluster's CA", async () => {
  const cluster = new NotifiedCluster()
  const issued = (daysAgo: number): string => selfSigned([], cluster.nowMs - daysAgo * dayMs).cert
  cluster.certificates.set('n2', issued(80))
  cluster.certificates.set('n3', issued(70))
  await cluster.run(100)
  assert.match(
    cluster.take().join('\n'),
    /^The certificate of node n2 was not renewed in time, [^\n]*$/,
  )
  cluster.certificates.delete('n2')
  cluster.put('cluster', idOf('cluster'), { CaCertificatePem: issued(65) })
  await cluster.run(100)
  assert.match(
    cluster.take().join('\n'),
    /^Resolved: The certificate of node n2.*\nThe cluster's CA expires at/,
  )
})
