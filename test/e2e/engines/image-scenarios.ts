import assert from 'node:assert/strict'
import { join } from 'node:path'
import { runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  removeAndWait,
  execInTask,
  waitForSingleTask,
  placedTasksOf,
  waitForSpread,
  type Scenario,
  waitForStatus,
  tasksOf,
} from './scenario-context.ts'

const sleeping = ['sleep', '600']

/** Pushes busybox as `image`, with `version` in its environment, and removes the local tag. */
export async function pushImage(
  { machines, registries, dir }: EngineFixture,
  image: string,
  version = '1',
): Promise<void> {
  const { engine } = machines[0]
  assert.ok(engine)
  const changes = ['--change', `ENV PATH=/bin VERSION=${version}`]
  await engine.docker('import', ...changes, join(dir, engine.name, 'busybox.tar'), image)
  const args = [
    '--config',
    registries.clientConfigDir,
    '-H',
    `unix://${engine.socket}`,
    'push',
    '-q',
  ]
  const { code, stderr } = await runProgram('docker', [...args, image])
  assert.equal(code, 0, stderr)
  await engine.docker('rmi', image)
}

/** Creates a service with the docker CLI, which pins the image to the registry's digest. */
async function createByDocker(
  { machines: [, { daemon }] }: EngineFixture,
  name: string,
  ...args: string[]
): Promise<void> {
  const flags = ['-qd', '--stop-signal', 'SIGKILL', '--name', name]
  const { code, stderr } = await daemon.docker('service', 'create', ...flags, ...args)
  assert.equal(code, 0, stderr)
}

const imageOf = async (fixture: EngineFixture, service: string): Promise<string> => {
  const { Spec } = await fixture.withClient(fixture.machines[0], (client) =>
    client.call('GET /services/{}', service),
  )
  return Spec.TaskTemplate.ContainerSpec.Image
}

async function assertPinned(fixture: EngineFixture, service: string, image: string): Promise<void> {
  assert.match((await imageOf(fixture, service)).replace(image, ''), /^@sha256:[0-9a-f]{64}$/)
}

/** Waits until the running tasks, one per machine, all have the image of that version. */
async function assertVersion(
  fixture: EngineFixture,
  service: string,
  version: string,
): Promise<void> {
  await waitForSpread(fixture, service, [1, 1, 1])
  const placedTasks = await placedTasksOf(fixture, service)
  const versions = placedTasks.map((placed) => execInTask(placed, 'sh', '-c', 'echo $VERSION'))
  assert.deepEqual(await Promise.all(versions), [version, version, version])
}

/** Waits until a task is rejected on every machine, each with an error that matches `pattern`. */
function rejectedEverywhere(
  fixture: EngineFixture,
  service: string,
  pattern: RegExp,
): Promise<void> {
  return waitFor(`${service} is rejected on every machine`, async () => {
    const tasks = await tasksOf(fixture, service)
    const outcomes = tasks.map(({ Status }) => `${Status.State}: ${Status.Err}`)
    assert.equal(new Set(tasks.map(({ NodeID }) => NodeID)).size, 3)
    for (const outcome of outcomes) assert.match(outcome, pattern)
    return true
  })
}

const onceEverywhere = ['--restart-condition', 'none', '--replicas', '3']

/** Image pulls, credentials, and failures of a registry. */
export const imageScenarios: readonly Scenario[] = [
  {
    name: 'a tag is pulled at each task start, with credentials, by every engine',
    only: 'docker',
    async run(fixture) {
      const image = `${fixture.registries.authenticated.host}/moving:latest`
      await pushImage(fixture, image, '1')
      const flags = ['--with-registry-auth', '--replicas', '3', '--update-parallelism', '0']
      flags.push('--replicas-max-per-node', '1')
      await createService(fixture, 'moving', flags, [image, ...sleeping])
      await waitForSpread(fixture, 'moving', [1, 1, 1])
      await pushImage(fixture, image, '2')
      await ok(fixture.machines[0], 'service', 'update', '--force', 'moving')
      await assertVersion(fixture, 'moving', '2')
      await removeAndWait(fixture, 'moving')
    },
  },
  {
    name: 'a silent registry does not keep a local image from starting on any engine',
    only: 'docker',
    longReason: 'real-timeout',
    async run(fixture) {
      const image = `${fixture.registries.silent.host}/cached:1`
      for (const { engine } of fixture.machines) {
        await engine?.docker('tag', 'busybox:latest', image)
      }
      await createService(fixture, 'cached', ['--replicas', '3'], [image, ...sleeping])
      await waitForSpread(fixture, 'cached', [1, 1, 1])
      for (const { daemon } of fixture.machines) {
        assert.match(daemon.log(), /cached:1.*no response from the registry.*using the local image/)
      }
      await removeAndWait(fixture, 'cached')
    },
  },
  {
    name: 'an image is pinned by its digest, pulled, and used though its registry is down',
    longReason: 'variant-in-ci',
    only: 'docker',
    async run(fixture) {
      const [first] = fixture.machines
      const { open } = fixture.registries
      const image = `${open.host}/app:1`
      await pushImage(fixture, image)
      await createByDocker(fixture, 'pinned', '--replicas', '3', image, ...sleeping)
      await waitForSpread(fixture, 'pinned', [1, 1, 1])
      await assertPinned(fixture, 'pinned', image)
      await open.stop()
      await ok(first, 'service', 'scale', '-d', 'pinned=6')
      await waitForSpread(fixture, 'pinned', [2, 2, 2])
      await removeAndWait(fixture, 'pinned')
      await open.start()
    },
  },
  {
    name: 'meshctl pins as docker does, with its login, and keeps the tag if it cannot resolve it',
    only: 'docker',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const [, { daemon }] = fixture.machines
      const { authenticated: closed } = fixture.registries
      const image = `${closed.host}/own:1`
      await pushImage(fixture, image)
      const flags = ['-d', '--stop-signal', 'SIGKILL', '--with-registry-auth', '--name', 'login']
      const args = ['service', 'create', ...flags, '--replicas', '3', image, ...sleeping]
      const created = await daemon.meshctl(...args)
      assert.deepEqual([created.code, created.stderr], [0, ''])
      await assertPinned(fixture, 'login', image)
      await waitForSpread(fixture, 'login', [1, 1, 1])
      const local = `${closed.host}/local:1`
      for (const { engine } of fixture.machines) {
        await engine?.docker('tag', 'busybox:latest', local)
      }
      const update = (...more: string[]): ReturnType<typeof daemon.meshctl> =>
        daemon.meshctl('service', 'update', '-d', ...more, 'login')
      const faster = ['--update-parallelism', '0', '--update-order', 'start-first']
      const byName = await update('--image', local, ...faster)
      assert.equal(byName.code, 0, byName.stderr)
      assert.match(byName.stderr, /local:1 could not be accessed on a registry/)
      assert.equal(await imageOf(fixture, 'login'), local)
      await waitForSpread(fixture, 'login', [1, 1, 1])
      const asIs = await update('--no-resolve-image', '--image', image)
      assert.deepEqual([asIs.code, asIs.stderr], [0, ''])
      assert.equal(await imageOf(fixture, 'login'), image)
      const missing = await update('--with-registry-auth', '--image', `${closed.host}/none:1`)
      assert.match(missing.stderr, /none:1 could not be accessed on a registry/)
      await removeAndWait(fixture, 'login')
    },
  },
  {
    name: 'a failed pull reports its node and reason, and is retried unless the image is unknown',
    only: 'docker',
    async run(fixture) {
      const { fragile } = fixture.registries
      const image = `${fragile.host}/late:1`
      await fragile.stop()
      // Not on n1, which has the image locally while it pushes it.
      await createService(
        fixture,
        'late',
        ['--constraint', 'node.hostname!=n1'],
        [image, ...sleeping],
      )
      const pattern =
        /^preparing \| retrying in \d s \| No such image: 198\S+\/late:1.*on node n[123]/
      await waitForStatus(fixture, 'late', pattern)
      await fragile.start()
      await pushImage(fixture, image)
      await waitForSingleTask(fixture, 'late')
      await removeAndWait(fixture, 'late')
      await createService(fixture, 'absent', onceEverywhere, [
        `${fragile.host}/absent:1`,
        ...sleeping,
      ])
      await rejectedEverywhere(fixture, 'absent', /^rejected: No such image: .*absent:1/)
      await removeAndWait(fixture, 'absent')
    },
  },
  {
    name: 'registry credentials reach every node, and appear in no API response or log',
    only: 'docker',
    async run(fixture) {
      const { authenticated: closed, password } = fixture.registries
      const image = `${closed.host}/private:1`
      await pushImage(fixture, image)
      await createService(fixture, 'shut', onceEverywhere, [image, ...sleeping])
      await rejectedEverywhere(fixture, 'shut', /^rejected: .*(no basic auth|unauthorized|denied)/)
      await createByDocker(
        fixture,
        'member',
        '--with-registry-auth',
        ...onceEverywhere,
        image,
        ...sleeping,
      )
      await assertPinned(fixture, 'member', image)
      await waitForSpread(fixture, 'member', [1, 1, 1])
      const secret = Buffer.from(password).toString('base64').slice(0, 6)
      const output = [
        await ok(fixture.machines[0], 'service', 'inspect', 'member'),
        JSON.stringify(await placedTasksOf(fixture, 'member')),
        ...fixture.machines.map(({ daemon }) => daemon.log()),
      ].join('\n')
      for (const needle of ['PullOptions', 'RegistryAuth', password, secret]) {
        assert.ok(!output.includes(needle), needle)
      }
      await removeAndWait(fixture, 'shut', 'member')
    },
  },
  {
    name: 'a stalled pull is reported, and does not delay the removal of its task',
    only: 'docker',
    async run(fixture) {
      const image = `${fixture.registries.silent.host}/mute:1`
      await createService(fixture, 'mute', [], [image, ...sleeping])
      await waitForStatus(fixture, 'mute', /^preparing \| pulling \S+mute:1: no progress for \d+ s/)
      await removeAndWait(fixture, 'mute')
      await waitFor('no task of the service is left', async () => {
        const tasks = await fixture.withClient(fixture.machines[0], (client) =>
          client.call('GET /tasks'),
        )
        return tasks.every(({ Spec }) => Spec.ContainerSpec.Image !== image)
      })
    },
  },
]
