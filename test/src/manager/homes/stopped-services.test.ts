import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { withStopped } from '#model/service.ts'
import { lastTasksOfIdleServices } from '#model/traffic/sleep.ts'
import { HomeCluster, volumeMount, type StatefulOptions } from './home-cluster.ts'

function setStopped(cluster: HomeCluster, isStopped: boolean): void {
  const { Labels = {} } = withStopped(cluster.service('db').body.Spec, isStopped)
  cluster.patchSpec('db', { Labels })
  cluster.wait(6000)
}

const idsOf = (tasks: readonly { id: string }[]): string[] => tasks.map(({ id }) => id).toSorted()

const services: Record<string, StatefulOptions> = {
  'a single replica': {},
  'replicas with their own volumes': { replicas: 3, mounts: [volumeMount('data-{{.Task.Slot}}')] },
  'a global service': { Mode: { Global: {} } },
}

describe('a stopped service', () => {
  for (const [name, options] of Object.entries(services)) {
    test(`keeps the last containers of ${name} from every cleanup, and starts again`, () => {
      const cluster = new HomeCluster()
      cluster.deploy('db', options)
      cluster.redeploy('db')
      const last = idsOf(cluster.running)

      setStopped(cluster, true)
      const spared = [...cluster.members.keys()].flatMap((node) =>
        lastTasksOfIdleServices(cluster.catalog, node),
      )
      assert.deepEqual([cluster.running, idsOf(cluster.tasks), idsOf(spared)], [[], last, last])

      setStopped(cluster, false)
      assert.equal(cluster.running.length, last.length)
    })
  }

  test('keeps no container without a volume, and none after its removal', () => {
    const cluster = new HomeCluster()
    cluster.deploy('web', { mounts: [] })
    cluster.deploy('db')
    for (const name of ['web', 'db']) cluster.scale(name, 0)
    cluster.converge()
    assert.deepEqual(
      cluster.tasks.map(({ serviceName }) => serviceName),
      ['db'],
    )
    cluster.removeService('db')
    assert.deepEqual(cluster.tasks, [])
  })
})
