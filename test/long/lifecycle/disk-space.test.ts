// Image cleanup, log rotation and disk pressure, on Engine 20.10 and both image stores of a current
// engine. Each engine has a small disk of its own, and n3 is a worker.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import {
  createService,
  placedTasksOf,
  removeAndWait,
  tasksOf,
  timeoutMs,
  waitForRole,
  waitForSpread,
} from '#test/e2e/engines/scenario-context.ts'
import { waitUntilUp } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import type { LanEngine } from '#test/support/docker/lan-engine.ts'
import { storeImage } from '#test/support/docker/stored-images.ts'
import { eventually } from '#test/support/eventually.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'
import type { LoopDisk } from '#test/support/volumes/loop-disk.ts'

const diskMib = 200
const deployments = 30
/** All deployments together exceed the disk, and take twice as much with the containerd store. */
const layerBytes = 8 * 2 ** 20

const tagOf = (reference: string): string => reference.replace(/@.*/, '')

describe('disk space on real engines', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture
  let [n1, n3] = [] as unknown as [Machine, Machine]
  let engines: readonly LanEngine[] = []
  let disks: readonly LoopDisk[] = []

  /** Stores a new image under a tag, and returns its reference with the digest. */
  async function publish(name: string, tag: string, bytes?: number): Promise<string> {
    const digest = await storeImage(join(fixture.dir, '5001'), name, tag, bytes)
    return `${fixture.registries.fragile.host}/${name}:${tag}@${digest}`
  }

  /** Asserts which of `references` every engine has. */
  async function assertImages(references: readonly string[], expected: boolean[]): Promise<void> {
    for (const engine of engines) {
      const has = (image: string) =>
        engine.docker('image', 'inspect', image).then(Boolean, () => false)
      assert.deepEqual(await Promise.all(references.map(has)), expected, engine.kind)
    }
  }

  const idsOf = (image: string) =>
    Promise.all(engines.map((engine) => engine.docker('inspect', '-f', '{{.Id}}', image)))
  const countLeft = async (ids: readonly string[]): Promise<number> => {
    const lists = await Promise.all(
      engines.map((engine) => engine.docker('images', '-aq', '--no-trunc')),
    )
    return lists.filter((list, at) => list.includes(ids[at] ?? '')).length
  }

  const waitForStatus = (status: string) =>
    eventually(async () => {
      const args = ['--filter', 'name=n3', '--format', '{{.Status}}']
      assert.equal((await dockerOn(n1)('node', 'ls', ...args)).trim(), status)
    }, timeoutMs)

  const waitForImage = (service: string, image: string, former: readonly string[] = []) =>
    eventually(async () => {
      const running = (await placedTasksOf(fixture, service)).filter(
        ({ task: { ID, Status, Spec } }) =>
          Status.State === 'running' && Spec.ContainerSpec.Image === image && !former.includes(ID),
      )
      assert.equal(running.length, 3)
    }, timeoutMs)

  async function createGlobal(name: string, image: string, ...flags: string[]): Promise<void> {
    const atOnce = ['--update-parallelism', '0', '--rollback-parallelism', '0']
    await createService(fixture, name, ['--mode', 'global', ...atOnce, ...flags], [image])
    await waitForImage(name, image)
  }

  async function deploy(name: string, Image: string): Promise<void> {
    const former = (await placedTasksOf(fixture, name)).map(({ task }) => task.ID)
    const update = () =>
      fixture.withClient(n1, async (client) => {
        const { ID, Version, Spec } = await client.call('GET /services/{}', name)
        const { ContainerSpec, ForceUpdate = 0 } = Spec.TaskTemplate
        const changes = { ContainerSpec: { ...ContainerSpec, Image }, ForceUpdate: ForceUpdate + 1 }
        const TaskTemplate = { ...Spec.TaskTemplate, ...changes }
        await client.updateService(ID, Version.Index, { spec: { ...Spec, TaskTemplate } })
      })
    // The status of the last update may change the service's version in between.
    await eventually(update)
    await waitForImage(name, Image, former)
  }

  before(async () => {
    const options = {
      diskMib,
      hasImagesOnDisk: true,
      flags: ['--image-keep', '2s'],
      engineFlags: ['--log-opt=max-file=3'],
    }
    fixture = scope.use(
      await EngineFixture.ofEngines(['system', 'current', 'current-containerd'], options),
    )
    ;[n1, , n3] = fixture.machines
    engines = fixture.machines.flatMap(({ engine }) => engine ?? [])
    disks = fixture.machines.flatMap(({ disk }) => disk ?? [])
    // The containers of the history hold every image, so that age alone removes none.
    await ok(n1, 'swarm', 'update', '--task-history-limit', String(2 * deployments))
    await ok(n1, 'node', 'demote', 'n3')
    await waitForRole(fixture, n3, false)
  })
  after(() => scope.disposeAsync())

  test("a task's log gets the limits that neither its service nor the engine sets", async () => {
    const image = await publish('logs', '1')
    const cases = {
      plain: [[], { Type: 'json-file', Config: { 'max-file': '3', 'max-size': '20m' } }],
      own: [
        ['--log-driver', 'json-file', '--log-opt', 'max-size=1m'],
        { Type: 'json-file', Config: { 'max-file': '3', 'max-size': '1m' } },
      ],
      local: [['--log-driver', 'local'], { Type: 'local', Config: {} }],
    } as const
    for (const [name, [flags, expected]] of Object.entries(cases)) {
      await createGlobal(name, image, ...flags)
      for (const { machine, containerId } of await placedTasksOf(fixture, name)) {
        const format = '{{json .HostConfig.LogConfig}}'
        const config = await machine.engine?.docker('inspect', '-f', format, containerId)
        assert.deepEqual(JSON.parse(config ?? ''), expected)
      }
      await removeAndWait(fixture, name)
    }
    for (const engine of engines) assert.doesNotMatch(await engine.docker('ps', '-a'), /log-def/)
  })

  test("unused images go by age, also after a restart, and a user's images stay", async () => {
    const references = await Promise.all(['1', '2', '3', '4'].map((tag) => publish('age', tag)))
    const [unused = '', pulledBefore = '', taggedLater = '', pulledLater = ''] = references
    for (const engine of engines) await engine.docker('pull', tagOf(pulledBefore))
    await createGlobal('age', unused, '--mount', 'type=volume,src=data,dst=/mnt')
    for (const image of references.slice(1)) await deploy('age', image)
    for (const engine of engines) {
      await engine.docker('tag', taggedLater, 'mine:1')
      await engine.docker('pull', tagOf(pulledLater))
    }
    await n3.daemon.stop()
    n3.daemon.start()
    await waitUntilUp(n3.daemon)
    await removeAndWait(fixture, 'age')
    await eventually(() => assertImages([unused], [false]), timeoutMs, 500)
    await ok(n1, 'cluster', 'prune', '--yes')
    const kept = ['busybox', 'mine:1', tagOf(pulledBefore), tagOf(pulledLater)]
    await assertImages(kept, [true, true, true, true])
    for (const engine of engines) assert.equal(await engine.docker('volume', 'ls', '-q'), 'data')
  })

  test('cluster prune removes ended tasks, and the images that a tag has left', async () => {
    const image = tagOf(await publish('moving', 'latest'))
    await createGlobal('moving', image)
    const first = await idsOf(image)
    await publish('moving', 'latest')
    await deploy('moving', image)
    const listing = await ok(n1, 'cluster', 'prune', '--dry-run')
    assert.equal(listing.match(/^n\d: would remove 1 image and 1 container$/gm)?.length, 3, listing)
    assert.equal(await countLeft(first), 3)
    const report = await ok(n1, 'cluster', 'prune', '--yes')
    assert.equal(report.match(/^n\d: removed 1 image and 1 container, /gm)?.length, 3, report)
    assert.equal(await countLeft(first), 0)
    const second = await idsOf(image)
    await removeAndWait(fixture, 'moving')
    await eventually(async () => assert.equal(await countLeft(second), 0), timeoutMs, 500)
  })

  test(`after ${deployments} deployments the disks are below 85 %, and a rollback needs no registry`, async (t) => {
    const stopped = await publish('stopped', '1')
    await createGlobal('stopped', stopped)
    await ok(n1, 'service', 'stop', 'stopped')
    const images = [await publish('app', '0', layerBytes)]
    // Each image is replaced as soon as it runs, and must still become the rollback target.
    await createGlobal('app', images[0] ?? '', '--update-monitor', '1ms')
    const peaks = disks.map(() => 0)
    while (images.length <= deployments) {
      images.push(await publish('app', String(images.length), layerBytes))
      await deploy('app', images.at(-1) ?? '')
      disks.forEach(({ usedShare }, at) => (peaks[at] = Math.max(peaks[at] ?? 0, usedShare)))
    }
    await eventually(() => assert.ok(disks.every(({ usedShare }) => usedShare < 0.85)), timeoutMs)
    t.diagnostic(`peak use: ${peaks.map((share) => `${Math.round(share * 100)} %`).join(', ')}`)
    const errors = (await tasksOf(fixture, 'app')).flatMap(({ Status }) => Status.Err || [])
    assert.deepEqual(errors, [])
    await ok(n1, 'cluster', 'prune', '--yes')
    await assertImages([stopped, ...images.slice(-3)], [true, false, true, true])
    await fixture.registries.fragile.stop()
    await ok(n1, 'service', 'rollback', '-d', 'app')
    await waitForImage('app', images.at(-2) ?? '')
    await ok(n1, 'service', 'start', 'stopped')
    await waitForImage('stopped', stopped)
    await removeAndWait(fixture, 'app')
    await removeAndWait(fixture, 'stopped')
  })

  test('a node under pressure says so, and gets only tasks that fit nowhere else', async () => {
    await ok(n1, 'cluster', 'prune', '--yes')
    {
      using fillers = new DisposableStack()
      fillers.use(disks[2]?.fillTo(0.88))
      await eventually(
        async () => assert.match(await ok(n1, 'node', 'ls'), /n3 .* is filling up/),
        timeoutMs,
      )
      fillers.use(disks[2]?.fillTo(0.96))
      await waitForStatus('Ready (disk pressure)')
      await createService(fixture, 'spread', ['--replicas', '4'])
      await waitForSpread(fixture, 'spread', [2, 2, 0])
      await createService(fixture, 'pinned', ['--constraint', 'node.hostname==n3'])
      await waitForSpread(fixture, 'pinned', [0, 0, 1])
      const { stdout } = await n1.daemon.meshctl('doctor')
      assert.match(stdout, /: n3: the disk of \S+ (?:is nearly out of space|has only \d+ of)/)
    }
    await waitForStatus('Ready')
    await ok(n1, 'service', 'scale', '-d', 'spread=5')
    await waitForSpread(fixture, 'spread', [2, 2, 1])
  })
})
