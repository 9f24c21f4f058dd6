import assert from 'node:assert/strict'
import { join } from 'node:path'
import { waitUntil, runProgram } from '../../support/daemon.ts'
import type { EngineFixture } from '../../support/docker/engine-fixture.ts'
import {
  create,
  gone,
  inside,
  ok,
  onlyOf,
  patienceMs,
  placesOf,
  spreads,
  type Scenario,
  taskSays,
  tasksOf,
} from './scenario-context.ts'

const sleeping = ['sleep', '600']

/** Pushes busybox as `image`, with `version` in its environment, and removes the local tag. */
async function publish(
  { machines, registries, dir }: EngineFixture,
  image: string,
  version = '1',
): Promise<void> {
  const { engine } = machines[0]
  assert.ok(engine)
  const changes = ['--change', `ENV PATH=/bin VERSION=${version}`]
  await engine.docker('import', ...changes, join(dir, engine.name, 'busybox.tar'), image)
  const words = ['--config', registries.logins, '-H', `unix://${engine.socket}`, 'push', '-q']
  const { code, stderr } = await runProgram('docker', [...words, image])
  assert.equal(code, 0, stderr)
  await engine.docker('rmi', image)
}

/** As docker's client asks for it: by the digest that the registry says. */
async function createByDocker(
  { machines: [, { daemon }] }: EngineFixture,
  name: string,
  ...words: string[]
): Promise<void> {
  const flags = ['-qd', '--stop-signal', 'SIGKILL', '--name', name]
  const { code, stderr } = await daemon.docker('service', 'create', ...flags, ...words)
  assert.equal(code, 0, stderr)
}

const imageOf = async (stage: EngineFixture, service: string): Promise<string> => {
  const { Spec } = await stage.ask(stage.machines[0], (client) => client.service(service))
  return Spec.TaskTemplate.ContainerSpec.Image
}

async function isPinned(stage: EngineFixture, service: string, image: string): Promise<void> {
  assert.match((await imageOf(stage, service)).replace(image, ''), /^@sha256:[0-9a-f]{64}$/)
}

/** Waits until the running tasks, one per machine, all have the image of that version. */
async function runVersion(stage: EngineFixture, service: string, version: string): Promise<void> {
  await spreads(stage, service, [1, 1, 1])
  const places = await placesOf(stage, service)
  const versions = places.map((place) => inside(place, 'sh', '-c', 'echo $VERSION'))
  assert.deepEqual(await Promise.all(versions), [version, version, version])
}

/** Waits until a task is rejected on every machine, each with an error that matches `pattern`. */
function rejectedEverywhere(stage: EngineFixture, service: string, pattern: RegExp): Promise<void> {
  return waitUntil(`${service} is rejected on every machine`, patienceMs, async () => {
    const tasks = await tasksOf(stage, service)
    const outcomes = tasks.map(({ Status }) => `${Status.State}: ${Status.Err}`)
    assert.equal(new Set(tasks.map(({ NodeID }) => NodeID)).size, 3)
    for (const outcome of outcomes) assert.match(outcome, pattern)
    return true
  })
}

const onceEverywhere = ['--restart-condition', 'none', '--replicas', '3']

/** Where images come from, and what becomes of tasks whose image does not come. */
export const storiesOfImages: readonly Scenario[] = [
  {
    name: 'a tag is pulled at each task start, with credentials, by every engine',
    only: 'docker',
    async tell(stage) {
      const image = `${stage.registries.closed.host}/moving:latest`
      await publish(stage, image, '1')
      const flags = ['--with-registry-auth', '--replicas', '3', '--update-parallelism', '0']
      await create(stage, 'moving', flags, [image, ...sleeping])
      await spreads(stage, 'moving', [1, 1, 1])
      await publish(stage, image, '2')
      await ok(stage.machines[0], 'service', 'update', '--force', 'moving')
      await runVersion(stage, 'moving', '2')
      await gone(stage, 'moving')
    },
  },
  {
    name: 'a silent registry does not keep a local image from starting on any engine',
    only: 'docker',
    isLong: true,
    async tell(stage) {
      const image = `${stage.registries.silent.host}/cached:1`
      for (const { engine } of stage.machines) await engine?.docker('tag', 'busybox:latest', image)
      await create(stage, 'cached', ['--replicas', '3'], [image, ...sleeping])
      await spreads(stage, 'cached', [1, 1, 1])
      for (const { daemon } of stage.machines) {
        assert.match(daemon.log(), /cached:1.*no response from the registry.*using the local image/)
      }
      await gone(stage, 'cached')
    },
  },
  {
    name: 'an image is pinned by its digest, pulled, and used though its registry is down',
    only: 'docker',
    async tell(stage) {
      const [first] = stage.machines
      const { open } = stage.registries
      const image = `${open.host}/app:1`
      await publish(stage, image)
      await createByDocker(stage, 'pinned', '--replicas', '3', image, ...sleeping)
      await spreads(stage, 'pinned', [1, 1, 1])
      await isPinned(stage, 'pinned', image)
      await open.stop()
      await ok(first, 'service', 'scale', '-d', 'pinned=6')
      await spreads(stage, 'pinned', [2, 2, 2])
      await gone(stage, 'pinned')
      await open.start()
    },
  },
  {
    name: 'meshctl pins as docker does, with its login, and goes by the name where it cannot',
    only: 'docker',
    isLong: true,
    async tell(stage) {
      const [, { daemon }] = stage.machines
      const { closed } = stage.registries
      const image = `${closed.host}/own:1`
      await publish(stage, image)
      const flags = ['-d', '--stop-signal', 'SIGKILL', '--with-registry-auth', '--name', 'login']
      const words = ['service', 'create', ...flags, '--replicas', '3', image, ...sleeping]
      const made = await daemon.meshctl(...words)
      assert.deepEqual([made.code, made.stderr], [0, ''])
      await isPinned(stage, 'login', image)
      await spreads(stage, 'login', [1, 1, 1])
      const local = `${closed.host}/local:1`
      for (const { engine } of stage.machines) await engine?.docker('tag', 'busybox:latest', local)
      const update = (...more: string[]): ReturnType<typeof daemon.meshctl> =>
        daemon.meshctl('service', 'update', '-d', ...more, 'login')
      const faster = ['--update-parallelism', '0', '--update-order', 'start-first']
      const byName = await update('--image', local, ...faster)
      assert.equal(byName.code, 0, byName.stderr)
      assert.match(byName.stderr, /local:1 could not be accessed on a registry/)
      assert.equal(await imageOf(stage, 'login'), local)
      await spreads(stage, 'login', [1, 1, 1])
      const asIs = await update('--no-resolve-image', '--image', image)
      assert.deepEqual([asIs.code, asIs.stderr], [0, ''])
      assert.equal(await imageOf(stage, 'login'), image)
      const back = await update('--with-registry-auth', '--image', `${closed.host}/none:1`)
      assert.match(back.stderr, /none:1 could not be accessed on a registry/)
      await gone(stage, 'login')
    },
  },
  {
    name: 'a pull that fails says where and why, and is tried again until it works',
    only: 'docker',
    async tell(stage) {
      const { fragile } = stage.registries
      const image = `${fragile.host}/late:1`
      await fragile.stop()
      // Not on n1, which has the image locally while it pushes it.
      await create(stage, 'late', ['--constraint', 'node.hostname!=n1'], [image, ...sleeping])
      const says = /^preparing \| retrying in \d s \| No such image: 198\S+\/late:1.*on node n[123]/
      await taskSays(stage, 'late', says)
      await fragile.start()
      await publish(stage, image)
      await onlyOf(stage, 'late')
      await gone(stage, 'late')
      await create(stage, 'absent', onceEverywhere, [`${fragile.host}/absent:1`, ...sleeping])
      await rejectedEverywhere(stage, 'absent', /^rejected: No such image: .*absent:1/)
      await gone(stage, 'absent')
    },
  },
  {
    name: 'credentials come with the service, reach every machine, and are shown to nobody',
    only: 'docker',
    async tell(stage) {
      const { closed, password } = stage.registries
      const image = `${closed.host}/private:1`
      await publish(stage, image)
      await create(stage, 'shut', onceEverywhere, [image, ...sleeping])
      await rejectedEverywhere(stage, 'shut', /^rejected: .*(no basic auth|unauthorized|denied)/)
      await createByDocker(
        stage,
        'member',
        '--with-registry-auth',
        ...onceEverywhere,
        image,
        ...sleeping,
      )
      await isPinned(stage, 'member', image)
      await spreads(stage, 'member', [1, 1, 1])
      const secret = Buffer.from(password).toString('base64').slice(0, 6)
      const shown = [
        await ok(stage.machines[0], 'service', 'inspect', 'member'),
        JSON.stringify(await placesOf(stage, 'member')),
        ...stage.machines.map(({ daemon }) => daemon.log()),
      ].join('\n')
      for (const word of ['PullOptions', 'RegistryAuth', password, secret]) {
        assert.ok(!shown.includes(word), word)
      }
      await gone(stage, 'shut', 'member')
    },
  },
  {
    name: 'a registry that accepts and says nothing is told of, and keeps no task that is unwanted',
    only: 'docker',
    async tell(stage) {
      const image = `${stage.registries.silent.host}/mute:1`
      await create(stage, 'mute', [], [image, ...sleeping])
      await taskSays(stage, 'mute', /^preparing \| pulling \S+mute:1: no progress for \d+ s/)
      await gone(stage, 'mute')
      await waitUntil('no task of it is left', patienceMs, async () => {
        const tasks = await stage.ask(stage.machines[0], (client) => client.tasks())
        return tasks.every(({ Spec }) => Spec.ContainerSpec.Image !== image)
      })
    },
  },
]
