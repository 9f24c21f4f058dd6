import assert from 'node:assert/strict'
import { test } from 'node:test'
import { asStored } from '#api/server/lookup.ts'
import { countServiceTasks } from '#api/server/render.ts'
import { renderService, renderTask } from '#api/services/render-service.ts'
import { statusFrom } from '#manager/orchestrator/task-status.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { templateContext } from '#model/container-template.ts'
import type { ServiceSpec, TaskState } from '#model/docker.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const TaskTemplate = { ContainerSpec: { Image: 'job' } }
const job = { Name: 'job', TaskTemplate, Mode: { ReplicatedJob: {} } }

async function inspect(server: ApiServer, query = ''): Promise<ApiService> {
  return (await server.call('GET', `/services/job${query}`)).json as ApiService
}

async function update(server: ApiServer, spec: object, query = ''): Promise<number> {
  const { Version } = await inspect(server)
  return (await server.call('POST', `/services/job/update?version=${Version.Index}${query}`, spec))
    .status
}

test("fills in Swarm's defaults for the concurrency and the completions", async () => {
  for (const [ReplicatedJob, MaxConcurrent, TotalCompletions] of [
    [{}, 1, 1],
    [{ MaxConcurrent: 2 }, 2, 2],
    [{ TotalCompletions: 2 }, 1, 2],
  ] as const) {
    await using server = await startApi()
    await server.call('POST', '/services/create', { ...job, Mode: { ReplicatedJob } })
    assert.deepEqual((await inspect(server)).Spec.Mode, {
      ReplicatedJob: { MaxConcurrent, TotalCompletions },
    })
  }
})

test('every update and rollback starts the next iteration, and the mode cannot change', async () => {
  await using server = await startApi()
  await server.call('POST', '/services/create', job)
  assert.equal(await update(server, (await inspect(server, '?insertDefaults=true')).Spec), 200)
  assert.equal(await update(server, job, '&rollback=previous'), 200)
  const { JobStatus, UpdateStatus } = await inspect(server)
  assert.deepEqual(
    [JobStatus?.JobIteration, JobStatus?.State, UpdateStatus],
    [{ Index: 2 }, 'running', undefined],
  )
  assert.equal(await update(server, { ...job, Mode: { Replicated: {} } }), 501)
  const filters = encodeURIComponent('{"mode":{"replicated-job":true}}')
  assert.equal(
    ((await server.call('GET', `/services?filters=${filters}`)).json as unknown[]).length,
    1,
  )
})

test('a scheduled job ends the wait of its client, and runs by hand once at a time', async () => {
  await using server = await startApi()
  const Labels = { 'mesh.job.schedule': '@yearly' }
  assert.equal(
    (await server.call('POST', '/services/create', { Name: 'web', TaskTemplate, Labels })).status,
    400,
  )
  await server.call('POST', '/services/create', { ...job, Labels })
  const before = await inspect(server)
  assert.deepEqual(
    [before.JobStatus?.State, before.UpdateStatus?.State],
    ['scheduled', 'completed'],
  )
  assert.equal((await server.call('POST', '/services/job/run')).status, 200)
  assert.equal((await server.call('POST', '/services/job/run')).status, 409)
  const after = await inspect(server)
  assert.deepEqual(
    [after.JobStatus?.State, after.UpdateStatus, after.Spec],
    ['running', undefined, before.Spec],
  )
  assert.equal(after.JobStatus?.NextExecution, before.JobStatus?.NextExecution)
})

/** Runs a job on one node, ends its running tasks with each of `outcomes`, and renders it. */
function runAndRender(spec: Partial<ServiceSpec>, ...outcomes: TaskState[]) {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('job', spec)
  cluster.converge()
  for (const state of outcomes) {
    for (const task of cluster.running) cluster.report(task, state)
    cluster.converge()
  }
  const { view, catalog } = cluster
  const [service] = catalog.list('service').map((object) => {
    const stored = asStored('service', object)
    return renderService(stored, countServiceTasks(stored, view), view, stored.updatedAtMs)
  })
  const tasks = catalog.list('task').map((object) => renderTask(asStored('task', object), view))
  return { cluster, service, tasks }
}

test("the slot of a global task is its node's id in templates", () => {
  const host = { node: 'n-id', hostname: '', platform: { Architecture: '', OS: '' } }
  const [task = assert.fail()] = runAndRender({ Mode: { GlobalJob: {} } }, 'complete').cluster.tasks
  assert.equal(templateContext(task, host).Task.Slot, 'n-id')
})

test('numbers slots from 0, wants tasks complete, and counts them as Swarm does', () => {
  const Mode = { ReplicatedJob: { TotalCompletions: 3, MaxConcurrent: 2 } }
  const { tasks, cluster } = runAndRender({ Mode }, 'complete')
  assert.deepEqual(
    tasks.map(({ Slot, DesiredState, Status }) => `${Slot} ${DesiredState} ${Status.State}`).sort(),
    ['0 complete complete', '1 complete complete', '2 complete running'],
  )
  const node = { node: '', hostname: '', platform: { Architecture: '', OS: '' } }
  assert.deepEqual(cluster.tasks.map((task) => templateContext(task, node).Task.Slot).sort(), [
    '0',
    '1',
    '2',
  ])
  const counts = (spec: Partial<ServiceSpec>) =>
    runAndRender(spec, 'complete', 'complete').service?.ServiceStatus
  assert.deepEqual(counts({ Mode }), { RunningTasks: 0, DesiredTasks: 2, CompletedTasks: 3 })
  assert.deepEqual(counts({ Mode: { GlobalJob: {} } }), {
    RunningTasks: 0,
    DesiredTasks: 0,
    CompletedTasks: 1,
  })
})

test("reports a failed job as a paused update, which ends the wait of Docker's CLI", () => {
  const once = { ...TaskTemplate, RestartPolicy: { Condition: 'none' } } as const
  const { service, tasks } = runAndRender({ ...job, TaskTemplate: once }, 'failed')
  assert.deepEqual(
    tasks.map(({ DesiredState }) => DesiredState),
    ['shutdown'],
  )
  assert.equal(service?.JobStatus?.State, 'failed')
  const { State, Message } = service?.UpdateStatus ?? {}
  assert.deepEqual([State, Message], ['paused', 'job failed: task: non-zero exit (1)'])
})

test('the labels of swarm-cronjob get a hint with the label of meshd', async () => {
  await using server = await startApi()
  const create = async (Name: string, Labels: object): Promise<string> => {
    const spec = { Name, Labels, TaskTemplate: { ContainerSpec: { Image: 'x' } } }
    const { status, text } = await server.call('POST', '/services/create', spec)
    assert.equal(status, 201)
    return text
  }
  const labels = { 'swarm.cronjob.enable': 'true', 'swarm.cronjob.schedule': '@every 5m' }
  assert.match(await create('on', labels), /replicated-job.*mesh\.job\.schedule=.{2}@every 5m/)
  assert.doesNotMatch(
    await create('off', { ...labels, 'swarm.cronjob.enable': 'false' }),
    /cronjob/,
  )
})

test('a task has no ContainerStatus before its container exists', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('web')
  cluster.converge()
  const [task = assert.fail()] = cluster.tasks
  const record =
    cluster.view.observed.tasks.get(task.node ?? assert.fail())?.get(task.id) ?? assert.fail()
  const statusWith = (containerId: string) =>
    statusFrom({ ...record, state: 'preparing', containerId }, task).ContainerStatus
  assert.equal(statusWith(''), undefined)
  assert.equal(statusWith('c1')?.ContainerID, 'c1')
})
