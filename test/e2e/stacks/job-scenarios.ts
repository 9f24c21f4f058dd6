// Jobs, schedules, and the container settings that travel as labels or need the engine's support.
import assert from 'node:assert/strict'
import type { JobStatus } from '#model/docker.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'
import {
  createService,
  execInTask,
  removeServices,
  tasksOf,
  waitForSingleTask,
  waitForStatus,
  type PlacedTask,
  type Scenario,
} from '../engines/scenario-context.ts'

const words = (text: string): string[] => text.split(' ')

/** The arguments of `service create` for a job that runs a shell script. */
const createJob = (name: string, flags: string, script: string): string[] => [
  ...words(`service create --no-resolve-image --name ${name} ${flags} busybox sh -c`),
  script,
]

async function statusOf(fixture: EngineFixture, name: string): Promise<JobStatus> {
  const { JobStatus } = await fixture.withClient(fixture.machines[0], (client) =>
    client.call('GET /services/{}', name),
  )
  assert.ok(JobStatus)
  return JobStatus
}

const completes: Scenario = {
  name: 'the docker CLI waits for a replicated and a global job, and lists them as complete',
  needsDockerCli: true,
  async run(fixture) {
    const docker = dockerOn(fixture.machines[1])
    const flags = '--mode replicated-job --replicas 3 --max-concurrent 2 --env SLOT={{.Task.Slot}}'
    const outputs = await Promise.all([
      docker(...createJob('batch', flags, 'echo slot $SLOT')),
      docker(...createJob('everywhere', '--mode global-job', 'true')),
    ])
    for (const output of outputs) assert.match(output, /job complete/)
    for (const listing of [
      await docker('service', 'ls'),
      await ok(fixture.machines[0], 'service', 'ls'),
    ]) {
      assert.match(listing, /batch +replicated job +0\/2 \(3\/3 completed\)/)
      assert.match(listing, /everywhere +global job +0\/0 \(3\/3 completed\)/)
    }
    const log = await docker('service', 'logs', '--raw', 'batch')
    assert.deepEqual(log.trim().split('\n').sort(), ['slot 0', 'slot 1', 'slot 2'])
    assert.match(
      await ok(fixture.machines[0], 'service', 'scale', 'batch=1'),
      /batch\.0: complete[^]*job batch completed/,
    )
    assert.deepEqual((await statusOf(fixture, 'batch')).JobIteration, { Index: 1 })
    await removeServices(fixture, 'batch', 'everywhere')
  },
}

const fails: Scenario = {
  name: 'a failed job ends the commands of both CLIs with an error',
  needsDockerCli: true,
  async run(fixture) {
    const { daemon } = fixture.machines[0]
    const flags = '--mode replicated-job --restart-max-attempts 1 --restart-delay 0s'
    const created = await daemon.docker(...createJob('broken', flags, 'echo no table; exit 3'))
    assert.equal(created.code, 1)
    assert.match(created.stderr, /job failed: task: non-zero exit \(3\): no table/)
    assert.equal((await tasksOf(fixture, 'broken')).length, 2)
    const again = await daemon.meshctl('service', 'run', 'broken')
    assert.equal(again.code, 1)
    assert.match(again.stderr, /error: job broken failed\nwhy: "task: non-zero exit \(3\)/)
    assert.match(
      await ok(fixture.machines[0], 'service', 'ls'),
      /broken .*\(0\/1 completed, failed\)/,
    )
    await removeServices(fixture, 'broken')
  },
}

const followsSchedule: Scenario = {
  name: 'a scheduled job runs by hand and at its times, but not when it is created',
  longReason: 'real-timeout',
  needsDockerCli: true,
  async run(fixture) {
    const [machine] = fixture.machines
    const flags =
      '--mode replicated-job --label mesh.job.schedule=@yearly --label mesh.job.timezone=Asia/Tokyo'
    await dockerOn(machine)(...createJob('backup', flags, 'true'))
    assert.deepEqual(await tasksOf(fixture, 'backup'), [])
    assert.match(
      await ok(machine, 'service', 'ls'),
      /backup .*not run yet, next \d+-12-31T15:00:00Z/,
    )
    assert.match(await ok(machine, 'service', 'run', 'backup'), /job backup completed/)
    await ok(machine, 'service', 'update', '--schedule', '*/2 * * * * *', 'backup')
    await waitFor('the schedule has completed two runs', async () => {
      const pretty = await ok(machine, 'service', 'inspect', '--pretty', 'backup')
      return /Run 2:\s+\S+ completed\n Run 1:\s+\S+ completed/.test(pretty)
    })
    await removeServices(fixture, 'backup')
  },
}

/** Waits for the task that replaces `before`. */
async function successorOf(fixture: EngineFixture, before: PlacedTask): Promise<PlacedTask> {
  const current = (): Promise<PlacedTask> => waitForSingleTask(fixture, before.task.ServiceName)
  await waitFor('the task is replaced', async () => (await current()).task.ID !== before.task.ID)
  return current()
}

const hostConfigOf = (
  { machine, containerId }: PlacedTask,
  format: string,
): Promise<string> | undefined =>
  machine.engine?.docker('inspect', '--format', `{{with .HostConfig}}${format}{{end}}`, containerId)

const appliesLabels: Scenario = {
  name: 'container labels act, survive an update by the docker CLI, and are rolled back',
  longReason: 'variant-in-ci',
  needsDockerCli: true,
  async run(fixture) {
    const docker = dockerOn(fixture.machines[0])
    const labels = [
      'shm-size=3m',
      'publish=127.0.0.1:18440:80',
      'security-opt=systempaths=unconfined',
      'devices=/dev/zero:/dev/own:r',
    ]
    const flags = words('-p mode=host,published=18440,target=80 --host outside:host-gateway')
    await createService(fixture, 'tuned', [
      ...flags,
      ...labels.flatMap((label) => ['-l', `mesh.container.${label}`]),
    ])
    const format = '{{.ShmSize}} {{.PortBindings}} {{len .MaskedPaths}} {{.Privileged}}'
    const first = await waitForSingleTask(fixture, 'tuned')
    assert.equal(
      await hostConfigOf(first, format),
      '3145728 map[80/tcp:[{127.0.0.1 18440}]] 0 false',
    )
    const files = await execInTask(first, 'sh', '-c', 'cat /etc/hosts; ls /dev')
    assert.match(files, /198\.18\.\d+\.1\s+outside/)
    assert.doesNotMatch(files, /^own$/m)

    await ok(fixture.machines[0], 'cluster', 'update', '--allow-privileged')
    await docker(...words('service update -d --label-add mesh.container.shm-size=4m tuned'))
    const second = await successorOf(fixture, first)
    assert.equal(
      await hostConfigOf(second, format),
      '4194304 map[80/tcp:[{127.0.0.1 18440}]] 0 false',
    )
    assert.match(await execInTask(second, 'sh', '-c', 'head -c 4 /dev/own | wc -c'), /^4/)
    await docker('service', 'rollback', '-d', 'tuned')
    assert.equal(await hostConfigOf(await successorOf(fixture, second), '{{.ShmSize}}'), '3145728')
    await removeServices(fixture, 'tuned')
  },
}

const assignsResources: Scenario = {
  name: "a task gets the generic resources that its node's engine advertises",
  async run(fixture) {
    await createService(fixture, 'trainer', words('--generic-resource gpu=2 --replicas 2'))
    await waitForStatus(
      fixture,
      'trainer',
      /^pending .*insufficient generic resource gpu on 3 nodes/,
    )
    const placed = await waitForSingleTask(fixture, 'trainer')
    assert.match(await execInTask(placed, 'env'), /^DOCKER_RESOURCE_GPU=a,b$/m)
    assert.match(
      await ok(fixture.machines[0], 'node', 'inspect', '--pretty', placed.machine.name),
      /gpu=a gpu=b/,
    )
    await removeServices(fixture, 'trainer')
  },
}

const leavesDrainedNode: Scenario = {
  name: 'jobs leave a drained node, which ends the wait of the docker CLI, and reach it again',
  longReason: 'rule-tested-in-ci',
  needsDockerCli: true,
  async run(fixture) {
    const [machine, , drained] = fixture.machines
    const flags = '--mode global-job --stop-signal SIGKILL --env NODE={{.Node.Hostname}}'
    const waiting = dockerOn(machine)(
      ...createJob('sweep', flags, `[ $NODE != ${drained.name} ] || sleep 1000`),
    )
    const states = async (): Promise<string> =>
      (await tasksOf(fixture, 'sweep'))
        .map(({ Status }) => Status.State)
        .sort()
        .join()
    const waitForStates = (wanted: string): Promise<void> =>
      waitFor(`the tasks are ${wanted}`, async () => (await states()) === wanted)
    await waitForStates('complete,complete,running')
    try {
      await ok(machine, 'node', 'update', '--availability', 'drain', drained.name)
      await waiting
      await waitForStates('complete,complete,shutdown')
    } finally {
      await ok(machine, 'node', 'update', '--availability', 'active', drained.name)
    }
    await waitForStates('complete,complete,running,shutdown')
    await removeServices(fixture, 'sweep')
  },
}

/** These use only their own services. */
export const jobScenarios: readonly Scenario[] = [
  completes,
  fails,
  followsSchedule,
  appliesLabels,
  assignsResources,
]

/** These change a node. */
export const jobNodeScenarios: readonly Scenario[] = [leavesDrainedNode]
