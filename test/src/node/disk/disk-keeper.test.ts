import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import type { EngineImage } from '#model/disk/cleanup.ts'
import type { DiskPressure } from '#model/observed.ts'
import { engineFault } from '#node/containers/engine-fault.ts'
import { DiskKeeper } from '#node/disk/disk-keeper.ts'
import { EngineCleaner } from '#node/disk/engine-cleaner.ts'
import type { EngineStorage, StoredContainer } from '#node/disk/engine-storage.ts'
import { PulledImages } from '#node/disk/pulled-images.ts'
import { TrafficCluster } from '#test/src/manager/traffic/traffic-cluster.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const minuteMs = 60_000

/** An engine on a disk of 100 bytes, of which each image takes 4. */
class FakeStorage implements EngineStorage {
  readonly names = new Map<string, string[]>()
  stored: StoredContainer[] = []
  otherBytes = 0
  beforeRemoval = (): Promise<void> => Promise.resolve()

  /** Gives a name to an image, and takes it from any other. */
  tag(id: string, name: string): void {
    for (const [other, names] of this.names) {
      this.names.set(
        other,
        names.filter((one) => one !== name),
      )
    }
    this.names.set(id, [...(this.names.get(id) ?? []), name])
  }

  get usedBytes(): number {
    return this.otherBytes + 4 * this.names.size
  }

  directories = () => Promise.resolve(['/engine'])
  containers = () => Promise.resolve(this.stored)
  images = () =>
    Promise.resolve([...this.names].map(([id, names]) => ({ id, names, sizeBytes: 4 })))

  async image(reference: string): Promise<EngineImage | null> {
    const images = await this.images()
    return images.find(({ id, names }) => [id, ...names].includes(reference)) ?? null
  }

  async removeImage({ id }: EngineImage): Promise<boolean> {
    await this.beforeRemoval()
    return !this.stored.some(({ imageId }) => imageId === id) && this.names.delete(id)
  }
}

async function startNode(t: TestContext, keepMs = 60 * minuteMs, cluster = new FakeCluster()) {
  const storage = new FakeStorage()
  const clock = new FakeClock()
  const shared = {
    node: cluster.tasks[0]?.node ?? cluster.addNode('n1'),
    storage,
    clock,
    log: silentLog,
    disk: new MemoryDisk(),
  }
  const state = { hasCatalog: true, pressures: [] as (DiskPressure['level'] | null)[] }
  const lost: string[] = []
  const pulled = await PulledImages.open(shared)
  const cleaner = new EngineCleaner({
    ...shared,
    pulled,
    catalog: () => (state.hasCatalog ? cluster.catalog : null),
    onSleeperLost: (id) => lost.push(id),
    removeContainer: async (id) =>
      void (storage.stored = storage.stored.filter((one) => one.id !== id)),
  })
  const keeper = new DiskKeeper({
    ...shared,
    dataDir: '/data',
    engine: { storage, cleaner },
    measure: async (path) => {
      const used = path === '/engine' ? storage.usedBytes : 0
      return { space: { used, free: 100 - used }, inodes: { used: 0, free: 0 } }
    },
    keepMs,
    onPressure: (pressure) => state.pressures.push(pressure?.level ?? null),
  })
  t.after(() => keeper[Symbol.dispose]())
  pulled.onPull = (outcome) => keeper.onPull(outcome)
  const pull = async (name: string, id = name): Promise<void> => {
    const local = await storage.image(name)
    await pulled.track(name, local?.id ?? null, async () => storage.tag(id, name))
    await clock.run(2000)
  }
  /** Runs the service `app` with each image in turn. Its tasks leave their containers. */
  const deploy = async (...images: string[]): Promise<void> => {
    // Each version outlasts `monitor`, and so becomes the target of a rollback.
    const UpdateConfig = { Monitor: 1e9 }
    for (const Image of images) {
      cluster.nowMs = clock.nowMs()
      if (cluster.tasks.length > 0) cluster.setImage('app', Image)
      else cluster.addService('app', { TaskTemplate: { ContainerSpec: { Image } }, UpdateConfig })
      cluster.converge()
      storage.stored = cluster.tasks.map(({ id, spec: { image }, hasEnded }) => {
        return { id, name: image, taskId: id, imageId: image, isRunning: !hasEnded }
      })
      await pull(Image)
    }
    cluster.nowMs = clock.nowMs()
  }
  const ids = (): string[] => [...storage.names.keys()]
  return { ...shared, state, lost, cluster, pulled, keeper, pull, deploy, ids }
}

test('an unused image goes by age, and those of a service without tasks stay', async (t) => {
  const { cluster, storage, clock, deploy, ids } = await startNode(t, 20 * minuteMs)
  await deploy('a:1', 'a:2', 'a:3', 'a:4')
  cluster.setImage('app', 'a:3')
  for (const { id } of cluster.tasks) cluster.remove('task', id)
  storage.stored = storage.stored.filter(({ imageId }) => imageId === 'a:2')
  await clock.run(19 * minuteMs)
  assert.equal(ids().length, 4)
  await clock.run(7 * minuteMs)
  assert.deepEqual(ids(), ['a:2', 'a:3', 'a:4'], 'a container holds a:2')
})

test("a user's images and tags stay, and the images that a tag has left go", async (t) => {
  const { storage, keeper, pull, ids } = await startNode(t)
  storage.tag('built', 'mine:1')
  await pull('mine:1', 'built')
  storage.tag('theirs', 'shared:1')
  await pull('shared:1', 'left')
  await pull('shared:1', 'newest')
  await pull('b:1', 'tagged')
  storage.tag('tagged', 'keep:1')
  await pull('c:1', 'c-old')
  await pull('c:1', 'c-new')
  await keeper.prune(false)
  assert.deepEqual(ids(), ['built', 'theirs', 'newest', 'tagged'])
})

test('the last container of a sleeping service stays, and its loss is noticed', async (t) => {
  const cluster = new TrafficCluster({ 'mesh.sleep': '4s' }, 1)
  const { id, serviceId } = cluster.running[0] ?? assert.fail()
  const { storage, clock, keeper, lost } = await startNode(t, Infinity, cluster)
  storage.stored = [{ id, name: 'web.1', taskId: id, imageId: 'v1', isRunning: false }]
  cluster.run(30)
  await keeper.prune(false)
  await clock.run(6 * minuteMs)
  assert.deepEqual([storage.stored.length, lost], [1, []])
  storage.stored = []
  await clock.run(5 * minuteMs)
  assert.deepEqual(lost, [serviceId])
})

test('finds a pushed image by the reference in a spec', async (t) => {
  const { pulled, pull } = await startNode(t)
  await pull('127.0.0.1:62377/shop/db@sha256:12', 'db')
  assert.equal(pulled.idOf('shop/db:1@sha256:12'), 'db')
  assert.equal(pulled.idOf('shop/db:1@sha256:34'), undefined)
  assert.equal(pulled.idOf('shop/db:1'), undefined)
})

test('above 85 %, free images go first, then ended tasks with their images, down to 80 %', async (t) => {
  const { storage, clock, state, pull, deploy, ids } = await startNode(t, Infinity)
  await deploy('a:1', 'a:2', 'a:3', 'a:4')
  await pull('free:1')
  await clock.run(11 * minuteMs)
  await pull('recent:1')
  storage.otherBytes = 87 - 6 * 4
  await clock.run(4000)
  assert.deepEqual(ids(), ['a:2', 'a:3', 'a:4', 'recent:1'])
  assert.deepEqual(
    storage.stored.map(({ name }) => name),
    ['a:2', 'a:3', 'a:4'],
  )
  assert.deepEqual(state.pressures, [])
})

test('pressure that remains is reported, and only a critical disk loses recent images', async (t) => {
  const { storage, clock, state, deploy, ids } = await startNode(t)
  await deploy('a:1', 'a:2', 'a:3')
  const fill = async (bytes: number, forMs = 14_000): Promise<void> => {
    storage.otherBytes = bytes
    await clock.run(forMs)
  }
  await fill(78, 4000)
  await fill(50)
  assert.deepEqual(state.pressures, [], 'a brief excess is not reported')
  await fill(78)
  assert.equal(ids().length, 3)
  await fill(85)
  assert.deepEqual(ids(), ['a:2', 'a:3'])
  await fill(50)
  assert.deepEqual(state.pressures, ['high', 'critical', 'high', null])
})

test('a pull that finds no space removes the unused images of any age', async (t) => {
  const { pulled, clock, pull, ids } = await startNode(t)
  await pull('a:1')
  const full = engineFault('engine/refused', 'write /x: no space left on device')
  await assert.rejects(
    pulled.track('b:1', null, () => Promise.reject(full)),
    full,
  )
  await clock.run(2000)
  assert.deepEqual(ids(), [])
})

test('nothing is removed in a dry run, or without a current catalog', async (t) => {
  const { keeper, storage, clock, state, deploy, ids } = await startNode(t)
  await deploy('a:1', 'a:2', 'a:3')
  const expected = { Images: [{ Name: 'a:1', Size: 4 }], Containers: ['a:1', 'a:2'] }
  assert.deepEqual(await keeper.prune(true), { ...expected, ReclaimedBytes: 0 })
  state.hasCatalog = false
  storage.otherBytes = 88
  await clock.run(minuteMs)
  assert.match((await keeper.prune(false)).Error ?? '', /no current catalog/)
  assert.equal(ids().length + storage.stored.length, 6)
  state.hasCatalog = true
  assert.deepEqual(await keeper.prune(false), { ...expected, ReclaimedBytes: 4 })
})

test('an image that becomes needed during a cleanup stays, and a pull waits for a removal', async (t) => {
  const { cluster, storage, keeper, pulled, pull, ids } = await startNode(t)
  await pull('a:1')
  await pull('a:2')
  let seenByPull: Promise<string[]> | undefined
  storage.beforeRemoval = async () => {
    cluster.addService('app', { TaskTemplate: { ContainerSpec: { Image: 'a:2' } } })
    await Promise.resolve()
    seenByPull = pulled.afterRemoval().then(ids)
    await new Promise(setImmediate)
  }
  await keeper.prune(false)
  assert.deepEqual(await seenByPull, ['a:2'])
  assert.deepEqual(ids(), ['a:2'])
})

test('a refused removal is reported, and does not hold back the others', async (t) => {
  const { storage, keeper, clock, pull, ids } = await startNode(t, minuteMs)
  await pull('a:1')
  await pull('a:2')
  const removeImage = storage.removeImage.bind(storage)
  storage.removeImage = (image) =>
    image.id === 'a:1' ? Promise.reject(engineFault('engine/refused', 'busy')) : removeImage(image)
  await clock.run(2 * minuteMs)
  assert.deepEqual([ids(), keeper.error], [['a:1'], 'cannot remove image a:1: busy'])
  storage.removeImage = removeImage
  await clock.run(minuteMs)
  assert.deepEqual([ids(), keeper.error], [[], null])
})

test('the list survives a restart, and a damaged one counts as empty', async (t) => {
  const node = await startNode(t)
  await node.pull('a:1')
  assert.equal(node.pulled.list().length, 1)
  assert.deepEqual((await PulledImages.open(node)).list(), node.pulled.list())
  await node.disk.replace('pulled-images.json', Buffer.from('[{'))
  assert.deepEqual((await PulledImages.open(node)).list(), [])
})
