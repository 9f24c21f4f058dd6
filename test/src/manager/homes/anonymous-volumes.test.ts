import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { updateChange } from '#model/catalog-object.ts'
import { volumePlacementLabel } from '#model/cluster/cluster.ts'
import type { ServiceSpec, TaskState } from '#model/docker.ts'
import { withDeployNotes, type DeployChoice } from '#model/deploy-notes.ts'
import { deployLabel } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import { nameForPath } from '#model/anonymous-volumes.ts'
import { findDataRisks } from '#model/access/data-risks.ts'
import { HomeCluster, statefulSpec, type StatefulOptions } from './home-cluster.ts'

const volume = nameForPath('db', '/var/db')
const deployed = { [deployLabel]: '1' }
const site = {
  Labels: { ...deployed, 'mesh.route': 'a.test:80' },
  UpdateConfig: { Order: 'start-first', FailureAction: 'rollback' },
} as const

/** A cluster in which every image but `plain` declares `VOLUME /var/db`. */
class ImageCluster extends HomeCluster {
  override report(task: TaskView, state: TaskState): boolean {
    const isMounted = task.spec.settings.Mounts?.some(({ Target }) => Target === '/var/db')
    if (isMounted || task.spec.image === 'plain') return super.report(task, state)

    const isHeld = state === 'running' && task.body.ReportsImageVolumes === true
    if (!super.report(task, isHeld ? 'ready' : state)) return false
    const entry = this.records.get(task.id)
    assert.ok(entry)
    this.records.set(task.id, { ...entry, record: { ...entry.record, imageVolumes: ['/var/db'] } })
    return true
  }

  /** The volumes of each running task of `db`, by slot. */
  get mounted(): string[] {
    return this.tasksOf('db').map(({ state, spec }) => {
      assert.equal(state, 'running')
      return (spec.settings.Mounts ?? []).map(({ Source }) => Source ?? 'anonymous').join()
    })
  }
}

function clusterWith(options: StatefulOptions = {}, ...choices: DeployChoice[]): ImageCluster {
  const cluster = new ImageCluster()
  const spec = statefulSpec({ Labels: deployed, mounts: [], ...options }) as ServiceSpec
  cluster.addService('db', withDeployNotes(spec, { choices }))
  cluster.converge()
  return cluster
}

const rolloutOf = (...choices: DeployChoice[]): string => {
  const { order, failureAction } = clusterWith(site, ...choices).service('db').rollout
  return `${order} ${failureAction}`
}

describe("an image's VOLUME", () => {
  test('gets a volume with a home before any task has started', () => {
    const cluster = clusterWith()
    assert.deepEqual(cluster.mounted, [volume])
    assert.deepEqual(cluster.homes, [`${volume}@${cluster.placeOf('db')}`])
    assert.equal(cluster.tasks.filter(({ body }) => body.RunningAt).length, 1)
  })

  test('stays with its service through a crash, an update and a new deploy', () => {
    const cluster = clusterWith()
    const home = cluster.placeOf('db')
    cluster.burden(home)
    for (const task of cluster.tasksOf('db')) cluster.report(task, 'failed')
    cluster.wait(6000)
    cluster.redeploy('db')
    cluster.removeService('db')
    cluster.deploy('db', { Labels: deployed, mounts: [] })
    assert.deepEqual([cluster.mounted, cluster.placeOf('db')], [[volume], home])
  })

  test('is taken over from a running task once data begins to be kept', () => {
    const cluster = new ImageCluster()
    cluster.updateSwarm({ Labels: { [volumePlacementLabel]: 'swarm' } })
    cluster.deploy('db', { Labels: deployed, mounts: [] })
    const [before] = cluster.tasksOf('db')
    assert.deepEqual([cluster.mounted, cluster.homes], [[''], []])

    cluster.updateSwarm({ Labels: { [volumePlacementLabel]: 'home' } })
    cluster.converge()
    const [after] = cluster.tasksOf('db')
    assert.deepEqual([after?.id, after?.body.ImageVolumes], [before?.id, []])
    assert.deepEqual(cluster.homes, [`${volume}@${cluster.placeOf('db')}`])
    assert.deepEqual(after?.body.KeptVolumes, [cluster.volume.id])
  })

  test('is taken over only from the replica that a scale-down leaves', () => {
    const cluster = clusterWith({ replicas: 3 })
    cluster.scale('db', 1)
    cluster.pass()
    assert.ok(cluster.tasks.every(({ isRunnable, body }) => isRunnable || !body.AnonymousVolumes))
    cluster.converge()
    assert.deepEqual(cluster.homes, [`${volume}@${cluster.placeOf('db')}`])
  })

  test("withdraws a site's defaults, but not what its file says", () => {
    assert.equal(rolloutOf(), 'stop-first pause')
    assert.equal(rolloutOf('rollback'), 'stop-first rollback')
    assert.equal(rolloutOf('start-first'), 'start-first rollback')
  })

  test('that a new image adds never runs beside the old task', () => {
    const cluster = clusterWith({ ...site, TaskTemplate: { ContainerSpec: { Image: 'plain' } } })
    const [old] = cluster.tasksOf('db')
    cluster.setImage('db', 'db')
    cluster.converge()
    assert.deepEqual(cluster.mounted, [volume])
    assert.equal(cluster.tasksOf('db')[0]?.body.StartsAfter, old?.id)
  })

  const asInSwarm: Record<string, [StatefulOptions, ...DeployChoice[]]> = {
    "with Docker's API": [{ Labels: {} }],
    'with --compat swarm': [{}, 'swarm'],
    'if the file says start-first': [site, 'start-first'],
    'in mesh.volume.cache': [{ Labels: { ...deployed, 'mesh.volume.cache': '/var/db' } }],
    'with several replicas': [{ replicas: 2 }],
  }
  for (const [name, setup] of Object.entries(asInSwarm)) {
    test(`stays as in Swarm ${name}`, () => {
      const cluster = clusterWith(...setup)
      assert.deepEqual([new Set(cluster.mounted), cluster.homes], [new Set(['']), []])
    })
  }

  test('makes a second replica a risk, which then gets a volume of its own', () => {
    const cluster = clusterWith()
    const scaled = { ...cluster.service('db').body.Spec, Mode: { Replicated: { Replicas: 2 } } }
    const risks = findDataRisks(cluster.view, scaled).map(({ id }) => id)
    assert.deepEqual(risks, [`data:${volume}:db`])
    cluster.scale('db', 2)
    cluster.converge()
    assert.deepEqual(cluster.mounted, [volume, ''])
  })
})

test('an anonymous mount is kept for as long as the spec has it', () => {
  const ContainerSpec = {
    Image: 'plain',
    Mounts: [{ Type: 'volume', Target: '/var/db/' }],
  } as const
  const cluster = clusterWith({ TaskTemplate: { ContainerSpec } })
  assert.deepEqual(cluster.mounted, [volume])
  cluster.patchSpec('db', { TaskTemplate: { ContainerSpec: { Image: 'plain' } } })
  cluster.converge()
  assert.deepEqual(cluster.mounted, [''])
})

test('the label that makes a kept volume a cache replaces the task, once', () => {
  const cluster = clusterWith()
  const idOfTask = () => cluster.tasksOf('db')[0]?.id
  const first = idOfTask()
  cluster.patchSpec('db', { Labels: { ...deployed, 'mesh.volume.cache': '/var/db' } })
  cluster.wait(6000)
  const second = idOfTask()
  assert.notEqual(second, first)
  assert.deepEqual([cluster.mounted, cluster.homes.length], [[''], 1])

  cluster.patchSpec('db', {
    Labels: { ...deployed, 'mesh.volume.cache': '/var/db', other: 'label' },
  })
  cluster.wait(6000)
  assert.equal(idOfTask(), second)
})

test("a label that a mount's source reads replaces the task", () => {
  const mounts = [
    { Type: 'volume', Source: 'v{{.Service.Labels.set}}', Target: '/var/db' },
  ] as const
  const cluster = clusterWith({ mounts, Labels: { set: '1' } })
  const [before] = cluster.tasksOf('db')
  cluster.patchSpec('db', { Labels: { set: '2' } })
  cluster.wait(6000)
  assert.equal(cluster.task(before?.id ?? '')?.isRunnable, false)
})

test('a VOLUME /tmp that release 1.3 has kept stays until the next container, and is not deleted', () => {
  const cluster = clusterWith({ ...site, TaskTemplate: { ContainerSpec: { Image: 'plain' } } })
  const stored = cluster.catalog.get('service', cluster.service('db').id) ?? assert.fail()
  const KeptPaths = [{ Path: '/tmp', IsOfImage: true }] as const
  cluster.apply([updateChange(stored, { ...cluster.service('db').body, KeptPaths })])
  for (const task of cluster.tasksOf('db')) cluster.report(task, 'failed')
  cluster.wait(6000)
  cluster.patchSpec('db', { Labels: { ...site.Labels, other: 'label' } })
  cluster.wait(6000)
  assert.deepEqual(cluster.mounted, [nameForPath('db', '/tmp')])

  cluster.redeploy('db')
  assert.deepEqual([cluster.mounted, cluster.homes.length], [[''], 1])
  assert.equal(cluster.service('db').rollout.order, 'start-first')
})
