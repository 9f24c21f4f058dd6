import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { findVolumeProblem } from '#manager/homes/locate.ts'
import { volumePlacementLabel } from '#model/cluster/cluster.ts'
import type { Mount } from '#model/container-spec.ts'
import { stoppedLabel } from '#model/labels/service-labels.ts'
import { namespaceLabel } from '#model/docker.ts'
import { isNewToVolume } from '#model/volumes/foreign-writers.ts'
import { reportVolumes } from '#model/volumes/report.ts'
import { volumesOf } from '#model/volumes/volume.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { HomeCluster, statefulSpec, volumeMount, type StatefulOptions } from './home-cluster.ts'

const bind = (Source: string, more: Partial<Mount> = {}): Mount => ({
  Type: 'bind',
  Source,
  Target: '/data',
  ...more,
})

const filled = { exists: true, hasData: true }
const inFolder = { mounts: [bind('/srv/db')] }

/** The options of a service of a stack, with a command of its own. */
const member = (stack: string, mount: Mount, Labels = {}): StatefulOptions => ({
  mounts: [mount],
  command: JSON.stringify([stack, mount]),
  Labels: { [namespaceLabel]: stack, ...Labels },
})

/** A cluster in which `db` has its folder on b, the node that the scheduler likes least. */
function withFolder(options: StatefulOptions = inFolder): HomeCluster {
  const cluster = new HomeCluster()
  cluster.burden('b')
  cluster.setRecord('b', '/srv/db', filled)
  cluster.deploy('db', options)
  cluster.wait(4000)
  assert.equal(cluster.placeOf('db'), 'b')
  return cluster
}

const partsOf = ({ view }: HomeCluster) => {
  const { ExcludedParts, FormerlyExcludedParts } = volumesOf(view.catalog)[0]?.body ?? {}
  return [ExcludedParts, FormerlyExcludedParts]
}

test("another stack's folder is an excluded part of the folder around it, also once that stack is gone", () => {
  const cluster = withFolder(member('files', bind('/srv/db')))
  cluster.setRecord('b', '/srv/db/shop', filled)
  cluster.deploy('inner', member('shop', bind('/srv/db/shop')))
  cluster.wait(4000)
  const parts = () =>
    volumesOf(cluster.view.catalog).map(({ name, body }) => [name, body.ExcludedParts])
  assert.deepEqual(Object.fromEntries(parts()), { '/srv/db': ['shop'], '/srv/db/shop': undefined })

  cluster.removeService('inner')
  cluster.wait(4000)
  assert.deepEqual(partsOf(cluster), [['shop'], undefined])

  cluster.deploy('successor', member('files', bind('/srv/db/shop')))
  cluster.wait(4000)
  assert.deepEqual(partsOf(cluster), [undefined, ['shop']])
})

test('a stack that mounts the folder around its former one has all of that backed up', () => {
  const cluster = withFolder(member('shop', bind('/srv/db')))
  cluster.setRecord('b', '/srv', filled)
  cluster.deploy('db', member('shop', bind('/srv')))
  cluster.wait(4000)
  assert.ok(cluster.homes.includes('/srv@b'))
  assert.ok(volumesOf(cluster.catalog).every(({ body }) => body.ExcludedParts === undefined))
})

for (const [linked, inner, links] of [
  ['the inner folder', '/mnt/shop', { '/mnt/shop': '/srv/db/shop' }],
  ['the outer folder', '/disk/shop', { '/srv/db': '/disk' }],
] as const) {
  test(`a folder is found in another if a link leads to ${linked}`, () => {
    const cluster = withFolder(member('files', bind('/srv/db')))
    cluster.setRecord('b', inner, filled)
    cluster.deploy('inner', member('shop', bind(inner)))
    cluster.wait(4000)
    for (const [name, realPath] of Object.entries(links)) {
      const record = cluster.view.observed.volumes.get(idOf('b'))?.get(name) ?? assert.fail()
      cluster.setRecord('b', name, { ...record, realPath })
    }
    cluster.wait(4000)
    assert.deepEqual(partsOf(cluster), [['shop'], undefined])
  })
}

test("so is the folder behind another stack's volume with o=bind", () => {
  const cluster = withFolder(member('files', bind('/srv/db')))
  const DriverConfig = { Options: { type: 'none', o: 'bind', device: '/srv/db/shop/' } }
  const mount = bind('rows', { Type: 'volume', VolumeOptions: { DriverConfig } })
  cluster.deploy('inner', { ...member('shop', mount), on: 'b' })
  cluster.wait(4000)
  assert.deepEqual(partsOf(cluster), [['shop'], undefined])
})

test('shared storage that goes together with its label gets no home', () => {
  for (const shared of [bind('/srv/db', { Target: '/films' }), volumeMount('films')]) {
    const cluster = new HomeCluster()
    const Labels = { 'mesh.volume.shared': '/films' }
    cluster.deploy('db', { mounts: [volumeMount('data'), shared], Labels, on: 'b' })
    cluster.wait(4000)
    cluster.patchSpec('db', statefulSpec({ Labels: {}, on: 'b' }))
    cluster.wait(4000)
    assert.deepEqual(cluster.homes, ['data@b'])
  }
})

describe('mesh.backup.exclude within a kept folder', () => {
  const label = 'mesh.backup.exclude'
  const outer = bind('/srv/db')
  const films = bind('/srv/db/films', { Target: '/films' })

  test('names an inner mount and a path in a mount, and remembers them after the label is gone', () => {
    const mounts = [outer, films, bind('/mnt/music', { Target: '/data/music' })]
    const Labels = { [label]: '/films,/films/old,/data/var/cache,/data/music,/elsewhere' }
    const cluster = withFolder({ mounts: mounts.slice(0, 2), Labels: { [label]: '/films' } })
    assert.deepEqual(partsOf(cluster), [['films'], undefined])
    cluster.patchSpec('db', statefulSpec({ mounts, Labels }))
    cluster.wait(4000)
    assert.deepEqual(partsOf(cluster), [['films', 'var/cache'], undefined])
    cluster.patchSpec('db', statefulSpec({ mounts, Labels: {} }))
    cluster.wait(4000)
    assert.deepEqual(partsOf(cluster), [undefined, ['films', 'var/cache']])
  })

  test('leaves out no data that another mount wants, or that a service has not named', () => {
    const cluster = withFolder(member('shop', outer, { [label]: '/data/films' }))
    cluster.deploy('subtitles', member('shop', bind('/srv/db/films/text')))
    cluster.deploy('worker', member('shop', bind('/srv/db/jobs'), { 'mesh.backup': 'none' }))
    const pages = bind('/srv/db/pages', { ReadOnly: true })
    cluster.deploy('web', member('shop', pages, { [label]: 'all' }))
    cluster.wait(4000)
    assert.equal(partsOf(cluster)[0], undefined)
  })
})

describe('a folder of a single replica', () => {
  test('keeps its task through a drain and the loss of its node', () => {
    const cluster = withFolder()
    cluster.setRecord('a', '/srv/db', { exists: true, hasData: false })
    cluster.setAvailability('b', 'drain')
    cluster.wait(60_000)
    assert.match(
      cluster.placeOf('db'),
      /volume \/srv\/db is on b, which is drained.*a path of its node/,
    )
    cluster.setAvailability('b', 'active')
    cluster.wait(60_000)
    assert.equal(cluster.placeOf('db'), 'b')

    cluster.setMember('b', 'dead')
    cluster.wait(3_600_000)
    assert.deepEqual(
      cluster.running.filter((it) => it.serviceName === 'db' && it.node !== idOf('b')),
      [],
    )
    const [report] = reportVolumes(cluster.view, findVolumeProblem)
    assert.partialDeepStrictEqual(report, { Name: '/srv/db', Kind: 'kept', Services: ['db'] })
  })

  test('starts on one of the nodes that have files in it, or else that have the path', () => {
    for (const [record, hasData] of [
      [filled, true],
      [{ exists: true, hasData: false }, false],
    ] as const) {
      const cluster = new HomeCluster()
      for (const node of ['b', 'c']) {
        cluster.burden(node)
        cluster.setRecord(node, '/srv/db', record)
      }
      if (hasData) cluster.setRecord('a', '/srv/db', { exists: true, hasData: false })
      cluster.deploy('db', inFolder)
      assert.match(cluster.placeOf('db'), /^[bc]$/)
    }
  })

  test('gets its home where its task runs once data begins to be kept, without a new task', () => {
    const cluster = new HomeCluster()
    cluster.updateSwarm({ Labels: { [volumePlacementLabel]: 'swarm' } })
    for (const node of ['a', 'b', 'c']) cluster.setRecord(node, '/srv/db', filled)
    cluster.deploy('db', { mounts: [bind('/srv//db/')] })
    const [task] = cluster.tasksOf('db')
    assert.deepEqual(cluster.homes, [])

    cluster.updateSwarm({ Labels: { [volumePlacementLabel]: 'home' } })
    cluster.converge()
    assert.deepEqual(cluster.homes, [`/srv/db@${cluster.placeOf('db')}`])
    assert.deepEqual(
      cluster.running.map(({ id }) => id),
      [task?.id],
    )
    assert.equal(isNewToVolume(cluster.volume, cluster.service('db').id), false)
  })

  test('that had no home waits for the node on which its task last ran', () => {
    const cluster = new HomeCluster()
    cluster.updateSwarm({ Labels: { [volumePlacementLabel]: 'swarm' } })
    cluster.deploy('db', inFolder)
    const node = cluster.placeOf('db')
    for (const other of ['a', 'b', 'c']) cluster.setRecord(other, '/srv/db', filled)
    cluster.setAvailability(node, 'drain')
    cluster.updateSwarm({ Labels: {} })
    cluster.wait(60_000)
    assert.match(cluster.placeOf('db'), new RegExp(`is on ${node}, which is drained`))
  })

  test('loses its home with mesh.volume.shared', () => {
    const cluster = withFolder()
    const [task] = cluster.tasksOf('db')
    cluster.patchSpec('db', { Labels: { 'mesh.volume.shared': '/data' } })
    cluster.converge()
    assert.deepEqual([cluster.homes, cluster.tasksOf('db')[0]?.id], [[], task?.id])
    cluster.setAvailability('b', 'drain')
    cluster.wait(60_000)
    assert.match(cluster.placeOf('db'), /^[ac]$/)
  })

  test('is shared once the nodes report a network file system', () => {
    const cluster = withFolder()
    for (const node of ['a', 'b']) cluster.setRecord(node, '/srv/db', { ...filled, isShared: true })
    cluster.converge()
    cluster.setAvailability('b', 'drain')
    cluster.wait(60_000)
    assert.deepEqual([cluster.placeOf('db'), cluster.volume.body.IsShared], ['a', true])
  })

  test('stays with the first replica after a scale-up', () => {
    const cluster = withFolder()
    cluster.patchSpec('db', statefulSpec({ ...inFolder, replicas: 3 }))
    cluster.redeploy('db')
    const [first, ...others] = cluster.placesOf('db')
    assert.deepEqual([first, others.toSorted()], ['b', ['a', 'c']])
  })

  test('makes a renamed service wait for its predecessor', () => {
    const cluster = withFolder()
    cluster.deploy('renamed', inFolder)
    assert.match(cluster.placeOf('renamed'), /db already writes to volume \/srv\/db/)
  })
})

describe('no folder is kept', () => {
  const stop = { Labels: { [stoppedLabel]: 'true' } }
  for (const [name, Mode, change] of [
    ['a global service that is stopped', { Global: {} }, stop],
    ['replicas that are stopped', { Replicated: { Replicas: 3 } }, stop],
    [
      'replicas that are scaled to zero',
      { Replicated: { Replicas: 3 } },
      { Mode: { Replicated: { Replicas: 0 } } },
    ],
  ] as const) {
    test(`for ${name}`, () => {
      const cluster = new HomeCluster()
      cluster.deploy('db', { ...inFolder, Mode })
      cluster.patchSpec('db', change)
      cluster.wait(4000)
      assert.deepEqual(cluster.homes, [])
    })
  }

  const cases: Record<string, StatefulOptions> = {
    'several replicas': { ...inFolder, replicas: 2 },
    'a global service': { ...inFolder, Mode: { Global: {} } },
    'a read-only mount': { mounts: [bind('/srv/db', { ReadOnly: true })] },
    'a folder of the system': { mounts: [bind('/var/log/db')] },
    'a path that depends on the node': { mounts: [bind('/srv/{{.Node.Hostname}}')] },
    'a cache': { ...inFolder, Labels: { 'mesh.volume.cache': '/data' } },
  }
  for (const [name, options] of Object.entries(cases)) {
    test(`for ${name}`, () => {
      const cluster = new HomeCluster()
      cluster.deploy('db', options)
      assert.ok(cluster.running.length > 0)
      assert.deepEqual([cluster.homes, reportVolumes(cluster.view, findVolumeProblem)], [[], []])
    })
  }
})

describe('nested folders', () => {
  test('of a stack become one, also with a reader, and if the outer one comes later', () => {
    const cluster = withFolder(member('shop', bind('/srv/db')))
    const [task] = cluster.tasksOf('db')
    cluster.deploy('web', member('shop', bind('/srv')))
    cluster.deploy('reader', member('shop', bind('/srv/static', { ReadOnly: true })))
    cluster.wait(4000)
    assert.deepEqual(cluster.homes, ['/srv@b'])
    assert.deepEqual(cluster.volume.body.Services.toSorted(), ['db', 'reader', 'web'])
    assert.deepEqual([cluster.placeOf('web'), cluster.placeOf('reader')], ['b', 'b'])
    assert.equal(cluster.tasksOf('db')[0]?.id, task?.id)
  })

  for (const [name, options] of Object.entries({
    'of another stack': member('samba', bind('/srv')),
    'that is excluded from backups': member('shop', bind('/srv'), { 'mesh.backup.exclude': 'all' }),
  })) {
    test(`share only their node with an outer one ${name}`, () => {
      const cluster = withFolder(member('shop', bind('/srv/db')))
      cluster.deploy('outer', options)
      cluster.wait(4000)
      assert.deepEqual(cluster.homes, ['/srv/db@b', '/srv@b'])
    })
  }
})

test('a service is new to its data until a task has run there, also after its tasks are gone', () => {
  const cluster = withFolder()
  const { id } = cluster.service('db')
  cluster.patchSpec('db', statefulSpec({ ...inFolder, replicas: 0 }))
  cluster.wait(60_000)
  assert.equal(isNewToVolume(cluster.volume, id), false)
  cluster.removeService('db')
  const successor = cluster.addService('successor', statefulSpec(inFolder))
  cluster.pass()
  assert.equal(isNewToVolume(cluster.volume, successor), true)
})

test('a task that its home holds back is a problem of the folder', () => {
  const cluster = withFolder()
  cluster.removeService('db')
  cluster.addService('successor', statefulSpec(inFolder))
  cluster.pass()
  const task = cluster.tasksOf('successor')[0] ?? assert.fail()
  cluster.report(task, 'preparing')
  const reported = cluster.records.get(task.id) ?? assert.fail()
  const record = { ...reported.record, err: 'container old writes to /srv/db' }
  cluster.records.set(task.id, { ...reported, record })
  cluster.pass()
  const [report] = reportVolumes(cluster.view, findVolumeProblem)
  assert.match(report?.Problems[0]?.Problem ?? '', /successor waits .*"container old writes/)
})
