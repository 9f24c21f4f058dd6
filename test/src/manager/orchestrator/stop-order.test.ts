import assert from 'node:assert/strict'
import { test } from 'node:test'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { maxStopDelayMs } from '#manager/orchestrator/stop-order.ts'
import { dependsOnLabel } from '#model/dependencies.ts'
import { namespaceLabel } from '#model/docker.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import {
  HomeCluster,
  statefulSpec,
  volumeMount,
  type StatefulOptions,
} from '../homes/home-cluster.ts'

const labelsOf = (needs?: string) => ({
  [namespaceLabel]: 'shop',
  ...(needs && { [dependsOnLabel]: needs }),
})

/** A stack on node `a`, in which `web` depends on `app`, and `app` on `db`. */
class Shop extends HomeCluster {
  constructor(options: (name: string) => StatefulOptions) {
    super()
    for (const [name, needs] of [['db'], ['app', 'db'], ['web', 'app,db']] as const) {
      const own = { Labels: labelsOf(needs), ...options(name) }
      this.deploy(name, { ...own, on: 'a' })
      this.wait(10_000)
      this.patchSpec(name, statefulSpec(own))
    }
    this.wait(10_000)
  }

  /** Runs passes, but no agents. Returns the services whose tasks on `a` are stopping. */
  stopping(): string[] {
    while (this.pass().changes.length > 0);
    return this.tasks
      .filter((it) => this.nameOf(it.node) === 'a' && !it.isRunnable && !it.hasEnded)
      .map(({ serviceName }) => serviceName)
      .sort()
  }

  /** Lets the agents work, and returns the groups of services in the order in which they were stopped. */
  stopOrder(): string[] {
    const groups: string[] = []
    for (let round = 0; round < 20; round++) {
      groups.push(this.stopping().join())
      this.runAgents()
    }
    return groups.filter((group) => group !== '')
  }

  hold(...names: string[]): void {
    const volumes = volumesOf(this.catalog).filter(({ name }) => names.includes(name))
    this.apply(volumes.map((it) => updateVolume(it, { ...it.body, IsHeldForBackup: true })))
  }
}

const withVolume = (name: string): StatefulOptions => ({ mounts: [volumeMount(name)] })
const stateless = (): StatefulOptions => ({ mounts: [] })

test('the tasks of held volumes stop in the reverse order of their dependencies', () => {
  const shop = new Shop(withVolume)
  shop.hold('db', 'app', 'web')
  assert.deepEqual(shop.stopOrder(), ['web', 'app', 'db'])
  assert.ok(shop.tasks.every(({ body }) => body.StopDueAt === undefined))
})

test('a task does not wait for dependents that keep running', () => {
  const shop = new Shop(withVolume)
  shop.hold('db')
  assert.deepEqual(shop.stopping(), ['db'])
})

for (const [name, options] of Object.entries({
  'without data': stateless,
  'that are global': () => ({ mounts: [], Mode: { Global: {} } }),
  'whose volumes stay': (it: string) => ({ ...withVolume(it), on: 'a' }),
})) {
  test(`a drain stops services ${name} in that order`, () => {
    const shop = new Shop(options)
    shop.setAvailability('a', 'drain')
    assert.deepEqual(shop.stopOrder(), ['web', 'app', 'db'])
  })
}

test('a database outlasts the copy of its dependents, and starts no successor meanwhile', () => {
  const shop = new Shop((name) => (name === 'app' ? withVolume(name) : stateless()))
  shop.setAvailability('a', 'drain')
  assert.deepEqual(shop.stopOrder(), ['web'])
  assert.deepEqual(shop.placesOf('db'), ['a'])

  shop.setAvailability('a', 'active')
  shop.converge()
  assert.ok(shop.tasks.every(({ body }) => body.StopDueAt === undefined))
})

test('the wait for a task that does not stop is bounded, also under a new leader', () => {
  const shop = new Shop(withVolume)
  shop.hold('db', 'app')
  assert.deepEqual(shop.stopping(), ['app'])
  assert.equal(shop.lastPass?.requeueAtMs, shop.nowMs + maxStopDelayMs)

  shop.advance(maxStopDelayMs - 1)
  shop.leaderState = initialLeaderState
  assert.deepEqual(shop.stopping(), ['app'])
  shop.advance(1)
  assert.deepEqual(shop.stopping(), ['app', 'db'])
})
