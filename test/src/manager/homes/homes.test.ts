import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { asStored } from '#api/server/lookup.ts'
import { taskStatus } from '#api/server/render.ts'
import { findVolumeProblem } from '#manager/homes/locate.ts'
import { volumePlacementLabel } from '#model/cluster/cluster.ts'
import type { Mount } from '#model/container-spec.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { adoptedVolume, volumesOf } from '#model/volumes/volume.ts'
import { reportVolumes } from '#model/volumes/report.ts'
import { namespaceLabel } from '#model/docker.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { generateMarkerSecret } from '#wire/marker-proof.ts'
import { routineWaitOf } from '#clients/meshctl/output/progress.ts'
import { statefulSpec, HomeCluster, volumeMount, type StatefulOptions } from './home-cluster.ts'

const filled = { exists: true, hasData: true }

/** A cluster in which `db` has its volume on b, the node that the scheduler likes least. */
function withDatabase(options: StatefulOptions = {}): HomeCluster {
  const cluster = new HomeCluster()
  cluster.setRecord('b', 'data', filled)
  cluster.deploy('db', options)
  cluster.burden('b')
  assert.equal(cluster.placeOf('db'), 'b')
  return cluster
}

function lose(cluster: HomeCluster, node: string): void {
  cluster.setMember(node, 'dead')
  cluster.wait(3_600_000)
}

/** Lets a node report that its daemon has just started. Returns a function that ends the start. */
function restart(cluster: HomeCluster, node: string): () => void {
  const ready = cluster.nodeRecords.get(idOf(node)) ?? assert.fail()
  cluster.nodeRecords.set(idOf(node), {
    ...ready,
    engineReady: false,
    phase: 'starting',
  })
  cluster.slow.add(node)
  return () => {
    cluster.nodeRecords.set(idOf(node), ready)
    cluster.slow.delete(node)
  }
}

function setPlacement(cluster: HomeCluster, value: string): void {
  cluster.updateSwarm({ Labels: { [volumePlacementLabel]: value } })
}

describe('a home', () => {
  test('is set in the write that assigns the first task', () => {
    const cluster = new HomeCluster()
    cluster.addService('db', statefulSpec())
    cluster.pass()
    assert.deepEqual(cluster.homes, ['data@none'])
    assert.match(cluster.placeOf('db'), /looking for existing data of volume data/)
    cluster.runAgents()
    cluster.pass()
    const [task] = cluster.tasksOf('db')
    assert.deepEqual(task?.body.KeptVolumes, [cluster.volume.id])
    assert.deepEqual([task.node, task.version], [cluster.volume.home, cluster.volume.version])
    cluster.converge()
    assert.deepEqual(cluster.volume.body, {
      Name: 'data',
      Home: task.node,
      HasHadData: true,
      StartedServices: [task.serviceId],
      Epoch: 1,
      Services: ['db'],
    })
  })

  test('holds through an update, a scale to zero and a new deploy', () => {
    const cluster = withDatabase()
    cluster.redeploy('db')
    assert.equal(cluster.placeOf('db'), 'b')
    for (const replicas of [0, 1]) {
      cluster.scale('db', replicas)
      cluster.converge()
    }
    assert.equal(cluster.placeOf('db'), 'b')
    cluster.removeService('db')
    cluster.setRecord('a', 'data', filled)
    cluster.deploy('db')
    assert.equal(cluster.placeOf('db'), 'b')
  })

  test('keeps its task while it is lost, whatever mesh.reschedule says', () => {
    const cluster = withDatabase({ Labels: { 'mesh.reschedule': '1s' } })
    const before = cluster.tasksOf('db').map(({ id }) => id)
    lose(cluster, 'b')
    const stored = asStored('task', cluster.catalog.get('task', before[0] ?? '') ?? assert.fail())
    const { Err } = taskStatus(stored, cluster.view)
    assert.equal(Err, 'volume data is on b, which is down; it has no backup')
    cluster.setMember('b', 'alive')
    cluster.converge()
    const ids = cluster.tasks.filter((task) => task.serviceName === 'db').map(({ id }) => id)
    assert.deepEqual(ids, before)
    assert.equal(cluster.tasksOf('db')[0]?.desired, 'running')
  })

  test('that is down, drained or paused makes a new task wait and say so', () => {
    const cluster = withDatabase()
    cluster.removeService('db')
    lose(cluster, 'b')
    cluster.deploy('db', { Labels: { 'mesh.volume.on-drain': 'stay' } })
    assert.match(cluster.placeOf('db'), /volume data is on b, which is down/)
    cluster.setMember('b', 'alive')
    cluster.setAvailability('b', 'pause')
    cluster.converge()
    assert.match(cluster.placeOf('db'), /volume data is on b, which is paused/)
    cluster.setAvailability('b', 'drain')
    cluster.converge()
    assert.match(cluster.placeOf('db'), /volume data is on b, which is drained/)
    cluster.setAvailability('b', 'active')
    cluster.converge()
    assert.equal(cluster.placeOf('db'), 'b')
  })

  for (const wasDown of [false, true]) {
    test(`that is still starting${wasDown ? ' after an outage' : ''} gets only the advice to wait`, () => {
      const cluster = withDatabase()
      cluster.removeService('db')
      if (wasDown) lose(cluster, 'b')
      cluster.setMember('b', 'alive')
      const finish = restart(cluster, 'b')
      cluster.deploy('db')

      const problems = reportVolumes(cluster.view, findVolumeProblem).flatMap((it) => it.Problems)
      for (const text of [cluster.placeOf('db'), JSON.stringify(problems)]) {
        assert.match(text, /on b, which is still starting.*wait until/)
        assert.doesNotMatch(text, /restore|move|add a node/)
      }

      finish()
      cluster.converge()
      assert.equal(cluster.placeOf('db'), 'b')
    })
  }

  test('that a constraint excludes makes the task wait, and names volume move', () => {
    const cluster = withDatabase()
    cluster.patchSpec('db', statefulSpec({ on: 'a' }))
    cluster.converge()
    assert.match(
      cluster.placeOf('db'),
      /volume data is on b: constraint node.hostname==a not satisfied.*meshctl volume move data/,
    )
    assert.equal(findVolumeProblem(cluster.view, cluster.volume)?.kind, 'excluded')
  })

  test('whose volume was deleted or is older starts no task until an operator chooses', () => {
    const cluster = withDatabase()
    const { id } = cluster.volume
    cluster.scale('db', 0)
    cluster.converge()
    cluster.setRecord('b', 'data', { exists: false, hasData: false })
    cluster.scale('db', 1)
    cluster.converge()
    assert.match(cluster.placeOf('db'), /volume data was deleted on b.*volume restore data --empty/)
    cluster.setRecord('b', 'data', { ...filled, marker: { id, epoch: 0 } })
    cluster.converge()
    assert.match(cluster.placeOf('db'), /volume data has older data on b/)
    cluster.setVolume(adoptedVolume(cluster.volume, null, 'empty'))
    cluster.converge()
    assert.match(cluster.placeOf('db'), /^[ac]$/)
    assert.equal(cluster.volume.epoch, 2)
  })

  test('whose folder lacks its data starts a task again once the data is back', () => {
    const cluster = withDatabase()
    const marker = { id: cluster.volume.id, epoch: 1 }
    const placeWith = (record: Partial<VolumeRecord>): string => {
      cluster.removeService('db')
      cluster.setRecord('b', 'data', { exists: true, hasData: false, marker, ...record })
      cluster.deploy('db')
      return cluster.placeOf('db')
    }
    assert.equal(placeWith({}), 'b')
    assert.equal(cluster.volume.body.HasHadData, true)
    const restored = { ...filled, marker: { ...marker, epoch: 2 } }
    assert.match(placeWith({ ...restored, isUnconfirmed: true }), /restore .* is not undone/)
    assert.match(placeWith({ isOtherFolder: true }), /volumes\/data\/_data is not the folder/)
    cluster.setRecord('b', 'data', { ...filled, marker })
    cluster.converge()
    assert.equal(cluster.placeOf('db'), 'b')
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('b'), 'empty'))
    cluster.pass()
    assert.equal(cluster.volume.body.HasHadData, undefined)
  })

  test('that is to start empty stops the task with the former data, and only that task', () => {
    const cluster = withDatabase()
    const old = cluster.tasksOf('db')[0] ?? assert.fail()
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('b'), 'empty'))
    cluster.pass()
    assert.equal(cluster.task(old.id)?.stopCause, 'volume-moved')
    const next = cluster.tasksOf('db')[0] ?? assert.fail()
    cluster.pass()
    cluster.converge()
    assert.equal(cluster.task(next.id)?.state, 'running')
  })

  test('is not set up by the marker that an unfinished transfer has left', () => {
    const cluster = withDatabase()
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('b'), 'as-is'))
    const marked = cluster.showMarker('b', generateMarkerSecret())
    const setupAfter = (record: VolumeRecord): string | undefined => {
      cluster.setRecord('b', 'data', record)
      cluster.pass()
      return cluster.volume.body.Setup
    }
    assert.equal(setupAfter({ ...marked, isUnconfirmed: true }), 'as-is')
    assert.equal(setupAfter(marked), undefined)
  })

  test('whose volume has vanished does not create an empty one, also if it cannot write markers', () => {
    const cluster = withDatabase()
    cluster.removeService('db')
    cluster.setRecord('b', 'data', { exists: false, hasData: false, isOpaque: true })
    cluster.deploy('db')
    assert.match(cluster.placeOf('db'), /volume data was deleted on b/)
  })

  test('that cannot write markers starts empty only once it lacks the volume', () => {
    const cluster = withDatabase()
    const setupAfter = (exists: boolean): string | undefined => {
      cluster.setRecord('b', 'data', { exists, hasData: exists, isOpaque: true })
      cluster.pass()
      return cluster.volume.body.Setup
    }
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('b'), 'empty'))
    assert.deepEqual([true, false, true].map(setupAfter), ['empty', 'as-is', undefined])
  })

  test('that was removed is found again by its marker', () => {
    const cluster = withDatabase()
    const secret = generateMarkerSecret()
    cluster.showMarker('b', secret)
    cluster.converge()
    cluster.remove('node', idOf('b'))
    cluster.wait(60_000)
    assert.match(cluster.placeOf('db'), /volume data is on a node that was removed/)
    cluster.addNode('d')
    cluster.showMarker('d', secret)
    cluster.wait(60_000)
    assert.equal(cluster.placeOf('db'), 'd')
  })

  test('is shared by the services and jobs that mount the volume', () => {
    const cluster = withDatabase()
    cluster.deploy('reader', { mounts: [volumeMount('data', { ReadOnly: true })] })
    cluster.deploy('dump', { command: 'dump', Mode: { ReplicatedJob: { MaxConcurrent: 2 } } })
    assert.deepEqual([cluster.placeOf('reader'), cluster.placeOf('dump')], ['b', 'b and b'])
    assert.deepEqual(cluster.volume.body.Services, ['db', 'reader', 'dump'])
  })

  test('suits all services that are deployed together', () => {
    const cluster = new HomeCluster()
    cluster.burden('c')
    cluster.addService('app', statefulSpec())
    cluster.deploy('backup', { on: 'c', command: 'backup' })
    assert.deepEqual([cluster.placeOf('app'), cluster.placeOf('backup')], ['c', 'c'])
  })

  test('exists once for each service that constraints keep apart', () => {
    const cluster = new HomeCluster()
    cluster.setRecord('a', 'data', filled)
    cluster.addService('two', statefulSpec({ on: 'b' }))
    cluster.deploy('one', { on: 'a' })
    cluster.deploy('three', { on: 'c' })
    assert.deepEqual(cluster.homes, ['data@a', 'data@b', 'data@c'])
    for (const name of ['one', 'two', 'three']) cluster.removeService(name)
    cluster.deploy('two')
    assert.equal(cluster.placeOf('two'), 'b')
  })

  test('exists for each expansion of a templated name', () => {
    const cluster = new HomeCluster()
    cluster.deploy('db', { mounts: [volumeMount('data-{{.Task.Slot}}')], replicas: 3 })
    const places = cluster.placesOf('db')
    assert.equal(new Set(places).size, 3)
    assert.deepEqual(
      cluster.homes,
      places.map((node, at) => `data-${at + 1}@${node}`),
    )
    cluster.burden(places[1] ?? '')
    cluster.scale('db', 2)
    cluster.redeploy('db')
    assert.deepEqual(cluster.placesOf('db'), places.slice(0, 2))
  })

  test('of each of two volumes must be the same node', () => {
    const cluster = withDatabase()
    cluster.setRecord('a', 'logs', filled)
    cluster.deploy('both', { command: 'both', mounts: [volumeMount('data'), volumeMount('logs')] })
    assert.match(cluster.placeOf('both'), /volume data is on b, but volume logs is on a/)
  })
})

describe('no home', () => {
  const nfs = { DriverConfig: { Options: { type: 'nfs', device: ':/export' } } }
  const cases: Record<string, StatefulOptions> = {
    'a global service': { Mode: { Global: {} } },
    'several replicas': { replicas: 2 },
    'a cache': { Labels: { 'mesh.volume.cache': '/data' } },
    NFS: { mounts: [volumeMount('data', { VolumeOptions: nfs })] },
  }
  for (const [name, options] of Object.entries(cases)) {
    test(`for ${name}`, () => {
      const cluster = new HomeCluster()
      cluster.deploy('db', options)
      assert.ok(cluster.running.length > 0)
      assert.deepEqual(cluster.homes, [])
    })
  }

  test('for a volume on a shared file system, which needs a node that has it', () => {
    const cluster = new HomeCluster()
    for (const node of ['a', 'b']) cluster.setRecord(node, 'data', { ...filled, isShared: true })
    cluster.burden('a')
    cluster.burden('b')
    cluster.deploy('db')
    const first = cluster.placeOf('db')
    lose(cluster, first)
    assert.deepEqual([first, cluster.placeOf('db')].sort(), ['a', 'b'])
    assert.deepEqual([cluster.volume.home, cluster.volume.body.IsShared], [null, true])
    assert.equal(findVolumeProblem(cluster.view, cluster.volume), null)
  })

  test("with Swarm's placement; afterwards the node of the running task is the home", () => {
    const cluster = withDatabase()
    setPlacement(cluster, 'swarm')
    cluster.redeploy('db')
    const node = cluster.placeOf('db')
    assert.match(node, /^[ac]$/)
    assert.deepEqual(cluster.homes, ['data@b'])
    setPlacement(cluster, 'home')
    cluster.converge()
    assert.deepEqual([cluster.placeOf('db'), cluster.homes], [node, [`data@${node}`]])
    assert.equal(cluster.volume.epoch, 2)
  })
})

describe('existing data', () => {
  test('is not chosen among several nodes', () => {
    const cluster = new HomeCluster()
    for (const node of ['a', 'c']) cluster.setRecord(node, 'data', filled)
    cluster.setRecord('b', 'data', { exists: true, hasData: false })
    cluster.deploy('db')
    assert.match(
      cluster.placeOf('db'),
      /volume data has data on a, c.*choose one with meshctl volume restore data --from/,
    )
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('c'), 'as-is'))
    cluster.converge()
    assert.equal(cluster.placeOf('db'), 'c')
  })

  test('is no longer looked for once its service is removed', () => {
    const cluster = new HomeCluster()
    cluster.slow.add('c')
    cluster.deploy('db')
    assert.deepEqual(cluster.homes, ['data@none'])
    cluster.removeService('db')
    assert.deepEqual(cluster.homes, [])
  })

  test('is awaited from every live node, also if its last report had none', () => {
    const cluster = new HomeCluster()
    cluster.burden('c')
    cluster.slow.add('c')
    cluster.setRecord('c', 'data', { exists: true, hasData: false })
    cluster.deploy('db')
    cluster.wait(3_600_000)
    assert.match(cluster.placeOf('db'), /looking for existing data.*answer of c/)
    cluster.setRecord('c', 'data', filled)
    cluster.slow.clear()
    cluster.converge()
    assert.equal(cluster.placeOf('db'), 'c')
  })

  test('is awaited from a node that is down only if it reported the volume', () => {
    const cluster = new HomeCluster()
    cluster.setRecord('c', 'data', { exists: true, hasData: false })
    lose(cluster, 'c')
    cluster.deploy('db')
    cluster.deploy('other', { mounts: [volumeMount('new')] })
    assert.match(cluster.placeOf('db'), /volume data is on c, which is down/)
    assert.match(cluster.placeOf('other'), /^[ab]$/)
  })

  test('is not awaited from a manager whose disk hangs', () => {
    const cluster = new HomeCluster()
    cluster.addNode('m', { role: 'manager' })
    cluster.slow.add('m')
    cluster.setDiskFault('m', 'hanging')
    cluster.deploy('db')
    assert.match(cluster.placeOf('db'), /^[abc]$/)
  })

  test('in the directory of o=bind draws the task, although the volume does not exist yet', () => {
    const cluster = new HomeCluster()
    cluster.burden('b')
    cluster.setRecord('b', 'data', { exists: false, hasData: true })
    const DriverConfig = { Options: { type: 'none', o: 'bind', device: '/srv/db' } }
    cluster.deploy('db', { mounts: [volumeMount('data', { VolumeOptions: { DriverConfig } })] })
    assert.equal(cluster.placeOf('db'), 'b')
  })

  test('is looked for under each name of the new volumes of a service', () => {
    const cluster = new HomeCluster()
    cluster.addService('db', statefulSpec({ mounts: [volumeMount('data'), volumeMount('logs')] }))
    cluster.pass()
    assert.deepEqual(cluster.homes, ['data@none', 'logs@none'])
  })

  test('on a node that the constraints exclude is not replaced by an empty volume', () => {
    const cluster = new HomeCluster()
    cluster.setRecord('a', 'data', filled)
    cluster.deploy('db', { on: 'b' })
    assert.match(cluster.placeOf('db'), /has data on a, which the constraints exclude.*--from NODE/)
  })

  test('is where the task runs after a change of the placement, for each service of that name', () => {
    const cluster = new HomeCluster()
    setPlacement(cluster, 'swarm')
    cluster.deploy('one')
    cluster.deploy('two')
    for (const node of ['a', 'b', 'c']) cluster.setRecord(node, 'data', filled)
    const ids = cluster.running.map(({ id }) => id)
    const homes = ['one', 'two'].map((name) => `data@${cluster.placeOf(name)}`)
    setPlacement(cluster, 'home')
    cluster.converge()
    assert.deepEqual([cluster.homes, cluster.running.map(({ id }) => id)], [homes.sort(), ids])
    assert.ok(volumesOf(cluster.catalog).every(({ body }) => body.Services.length === 1))
  })

  test('stays with a stopped service when the other user has moved before a change of the placement', () => {
    const cluster = withDatabase()
    cluster.deploy('tool', { command: 'tool' })
    cluster.scale('tool', 0)
    setPlacement(cluster, 'swarm')
    cluster.redeploy('db')
    setPlacement(cluster, 'home')
    cluster.converge()
    cluster.scale('tool', 1)
    cluster.converge()
    assert.match(cluster.placeOf('db'), /^[ac]$/)
    assert.equal(cluster.placeOf('tool'), 'b')
  })

  test('is awaited after a change of the placement from the lost node of the last task', () => {
    const cluster = new HomeCluster()
    setPlacement(cluster, 'swarm')
    cluster.deploy('db')
    const node = cluster.placeOf('db')
    cluster.report(cluster.running[0] ?? assert.fail(), 'failed')
    cluster.setMember(node, 'dead')
    setPlacement(cluster, 'home')
    cluster.wait(60_000)
    assert.match(cluster.placeOf('db'), new RegExp(`volume data is on ${node}, which is down`))
  })
})

describe('scaling', () => {
  test('keeps slot 1 at home, alone, and removes the other slots first', () => {
    const cluster = withDatabase()
    cluster.scale('db', 5)
    cluster.redeploy('db')
    const [first, ...others] = cluster.placesOf('db')
    assert.deepEqual([first, others.length, new Set(others)], ['b', 4, new Set(['a', 'c'])])
    cluster.removeService('db')
    lose(cluster, 'b')
    cluster.deploy('db', { replicas: 3 })
    cluster.scale('db', 1)
    cluster.converge()
    assert.match(cluster.placeOf('db'), /^no suitable node \(volume data is on b, which is down/)
    assert.deepEqual(cluster.homes, ['data@b'])
  })

  test('down removes the highest slots, also if a lower slot has the newest task', () => {
    const cluster = new HomeCluster()
    cluster.deploy('db', { mounts: [volumeMount('data-{{.Task.Slot}}')], replicas: 5 })
    cluster.report(cluster.tasksOf('db')[1] ?? assert.fail(), 'failed')
    cluster.wait(60_000)
    cluster.scale('db', 2)
    cluster.converge()
    assert.deepEqual(
      cluster.tasksOf('db').map(({ slot }) => slot),
      [1, 2],
    )
  })

  test('down to another replica than the first does not make its copy the valid one', () => {
    const cluster = withDatabase()
    cluster.scale('db', 2)
    cluster.converge()
    setPlacement(cluster, 'swarm')
    cluster.report(cluster.tasksOf('db')[0] ?? assert.fail(), 'failed')
    cluster.scale('db', 1)
    cluster.wait(60_000)
    assert.match(cluster.placeOf('db'), /^[ac]$/)

    setPlacement(cluster, 'home')
    cluster.wait(60_000)
    assert.deepEqual([cluster.homes, cluster.placeOf('db')], [['data@b'], 'b'])
  })

  test('puts all replicas on the home if there is no other node', () => {
    const cluster = withDatabase({ on: 'b' })
    cluster.scale('db', 2)
    cluster.converge()
    assert.equal(cluster.placeOf('db'), 'b and b')
  })

  test('lets a further replica that only reads the volume run on the home', () => {
    const cluster = withDatabase({ mounts: [volumeMount('data', { ReadOnly: true })] })
    cluster.scale('db', 6)
    cluster.converge()
    assert.deepEqual(cluster.placesOf('db').toSorted(), ['a', 'a', 'b', 'b', 'c', 'c'])
  })

  test('down to one replica gives a home to the node of slot 1', () => {
    const cluster = new HomeCluster()
    cluster.deploy('db', { replicas: 3 })
    const [first] = cluster.placesOf('db')
    cluster.scale('db', 1)
    cluster.converge()
    assert.deepEqual(cluster.homes, [`data@${first}`])
  })
})

/** Drains the node of `db`, and returns whether its successor may start while it still runs. */
function overlapsInDrain(options: StatefulOptions): boolean {
  const cluster = new HomeCluster()
  cluster.deploy('db', options)
  const old = cluster.running[0] ?? assert.fail()
  cluster.setAvailability(cluster.placeOf('db'), 'drain')
  cluster.pass()
  const overlaps = cluster.runnable.some(
    ({ id, desired }) => id !== old.id && desired === 'running',
  )
  cluster.converge()
  assert.ok(cluster.running.length === 1 && cluster.running[0]?.node !== old.node)
  return overlaps
}

describe('one writer', () => {
  test('a drain stops a task that writes data before it starts the next', () => {
    const bind: Mount = { Type: 'bind', Source: '/srv', Target: '/srv' }
    const shared = { 'mesh.volume.shared': '/srv' }
    const plugin = volumeMount('data', { VolumeOptions: { DriverConfig: { Name: 'rbd' } } })
    assert.equal(overlapsInDrain({ mounts: [bind], Labels: shared }), false)
    assert.equal(overlapsInDrain({ mounts: [plugin] }), false)
    assert.equal(
      overlapsInDrain({ mounts: [bind], Labels: shared, UpdateConfig: { Order: 'start-first' } }),
      true,
    )
    assert.equal(overlapsInDrain({ mounts: [{ ...bind, ReadOnly: true }] }), true)
    assert.equal(overlapsInDrain({ mounts: [{ ...bind, Source: '/run/docker.sock' }] }), true)
  })

  test('a task with data that has no home returns to its last node', () => {
    const cluster = new HomeCluster()
    cluster.deploy('db', { mounts: [volumeMount('{{.Node.Hostname}}', { Target: '/data' })] })
    const node = cluster.placeOf('db')
    cluster.burden(node)
    cluster.redeploy('db')
    assert.equal(cluster.placeOf('db'), node)
  })

  test('a task with data that has no home waits 30 s for its last node to finish starting', () => {
    for (const startMs of [10_000, 30_000]) {
      const cluster = new HomeCluster()
      cluster.deploy('db', { mounts: [volumeMount('{{.Node.Hostname}}', { Target: '/data' })] })
      const node = cluster.placeOf('db')
      const finish = restart(cluster, node)
      cluster.report(cluster.running[0] ?? assert.fail(), 'failed')
      cluster.wait(startMs)
      finish()
      cluster.converge()
      assert.equal(cluster.placeOf('db') === node, startMs < 30_000)
    }
  })

  test('the search for existing data waits for a node that has just started', () => {
    const cluster = new HomeCluster()
    const finish = restart(cluster, 'b')
    cluster.deploy('db')
    cluster.setRecord('b', 'data', filled)
    finish()
    cluster.converge()
    assert.equal(cluster.placeOf('db'), 'b')
  })

  test('after an adoption elsewhere, even start-first waits for the earlier task', () => {
    const cluster = withDatabase({ UpdateConfig: { Order: 'start-first' } })
    const old = cluster.tasksOf('db')[0] ?? assert.fail()
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('a'), 'as-is'))
    cluster.pass()
    assert.equal(cluster.task(old.id)?.stopCause, 'volume-moved')
    assert.deepEqual([cluster.placeOf('db'), cluster.tasksOf('db')[0]?.desired], ['a', 'ready'])
    cluster.converge()
    assert.equal(cluster.tasksOf('db')[0]?.state, 'running')
  })

  test('a task that its node has stopped for a held volume returns, whatever the restart policy says', () => {
    const { TaskTemplate = assert.fail() } = statefulSpec()
    const RestartPolicy = { Condition: 'none' } as const
    const cluster = withDatabase({ TaskTemplate: { ...TaskTemplate, RestartPolicy } })
    const { body } = cluster.volume
    cluster.setVolume({ ...body, IsHeldForBackup: true })
    cluster.report(cluster.tasksOf('db')[0] ?? assert.fail(), 'shutdown')
    cluster.converge()
    cluster.setVolume(body)
    cluster.converge()
    assert.equal(cluster.tasksOf('db')[0]?.state, 'running')
  })

  test('a held volume has no task, and gets one again whatever the restart policy says', () => {
    const cluster = new HomeCluster()
    const { TaskTemplate = assert.fail() } = statefulSpec({ on: 'b' })
    cluster.deploy('db', {
      TaskTemplate: { ...TaskTemplate, RestartPolicy: { Condition: 'none' } },
    })
    const { body } = cluster.volume
    cluster.setVolume({ ...body, IsHeldForBackup: true })
    cluster.converge()
    assert.deepEqual(cluster.running, [])
    assert.match(cluster.placeOf('db'), /volume data is being moved, restored or backed up/)
    cluster.setVolume(body)
    cluster.converge()
    assert.deepEqual([cluster.placeOf('db'), cluster.running.length], ['b', 1])
  })
})

test('meshctl shows the waits that end by themselves as progress, and a lost home as an error', () => {
  const cluster = new HomeCluster()
  const shownWait = () => routineWaitOf(cluster.tasksOf('db')[0]?.body ?? assert.fail())
  cluster.slow.add('b')
  cluster.deploy('db', { Labels: { [namespaceLabel]: 'shop' } })
  assert.equal(shownWait(), 'looking for existing data of volume data')
  cluster.slow.clear()
  cluster.converge()
  assert.equal(shownWait(), 'choosing a node for volume data')

  cluster.wait(10_000)
  const { body, home } = cluster.volume
  cluster.setVolume({ ...body, IsHeldForBackup: true })
  cluster.converge()
  assert.equal(shownWait(), 'volume data is being moved, restored or backed up')

  lose(cluster, cluster.nameOf(home))
  cluster.setVolume(body)
  cluster.converge()
  assert.match(cluster.placeOf('db'), /which is down/)
  assert.equal(shownWait(), null)
})

test('imported slots start on their former machines, unless these cannot take them', () => {
  const cluster = new HomeCluster()
  const Labels = { 'meshd.import.hosts': 'c,b,c' }
  cluster.burden('c')
  cluster.deploy('web', { Labels, mounts: [], replicas: 3 })
  cluster.deploy('api', { Labels, mounts: [], on: 'a' })
  assert.deepEqual([cluster.placesOf('web'), cluster.placeOf('api')], [['c', 'b', 'c'], 'a'])
})
