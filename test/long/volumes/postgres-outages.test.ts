// PostgreSQL through updates, partitions, power cuts and a full disk.
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { idle } from '#test/e2e/engines/scenario-context.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'
import { useDatabaseCluster, waitUntilDown, type DatabaseCluster } from './database-cluster.ts'

/** Runs a task without a volume on the home. Its successor shows that the home counts as lost. */
async function startCompanion({ fixture, machines: [home, other] }: DatabaseCluster, name: string) {
  const flags = ['--no-resolve-image', '--stop-signal=SIGKILL', '--mode=replicated']
  const pin = `node.hostname==${home.name}`
  await ok(other, 'service', 'create', `--name=${name}`, `--constraint=${pin}`, ...flags, ...idle)
  await ok(other, 'service', 'update', '--detach', `--constraint-rm=${pin}`, name)
  const runsOn = async (machine: Machine) => (await fixture.containers(machine, name)).length > 0
  return async (): Promise<void> => {
    await waitUntilDown(other, home)
    const others = fixture.machines.filter((machine) => machine !== home)
    const isReplaced = async () => (await Promise.all(others.map(runsOn))).includes(true)
    await waitFor(`${name} is replaced`, isReplaced, 120_000)
    await ok(other, 'service', 'rm', name)
  }
}

describe('PostgreSQL in outages', { skip: enginesUnavailable() }, () => {
  const next = useDatabaseCluster()

  test('stays on its data in an update, a rollback, and after its service was removed', async () => {
    const { database, ledger, machines } = await next()
    const [home, other] = machines
    // Without a home, the scheduler would now prefer the other nodes.
    const ballast = ['--name=ballast', '--replicas=2', `--constraint=node.hostname==${home.name}`]
    await ok(
      other,
      'service',
      'create',
      '-d',
      '--no-resolve-image',
      '--stop-signal=SIGKILL',
      ...ballast,
      ...idle,
    )
    for (const change of [
      () => dockerOn(other)('service', 'update', '--env-add=V=2', 'db'),
      () => ok(other, 'service', 'rollback', 'db'),
      () => ok(other, 'service', 'rm', 'db').then(() => database.createService()),
    ]) {
      const { starts } = database
      await change()
      await waitFor('another server starts', () => database.starts > starts)
      await database.assertSafe(ledger)
      assert.equal(await database.machine(), home)
    }
    await ok(other, 'service', 'rm', 'ballast')
  })

  test('keeps running while its node is cut off for longer than other tasks wait', async () => {
    const cluster = await next()
    const { fixture, database, ledger, machines } = cluster
    const waitUntilLost = await startCompanion(cluster, 'unplugged')
    const { starts } = database
    {
      using _ = fixture.unplug(machines[0])
      await waitUntilLost()
    }
    await ledger.waitForWrites()
    assert.equal(database.starts, starts)
  })

  test('is updated only once its node is back from a partition', async () => {
    const { fixture, database, machines } = await next()
    const [home, other] = machines
    const { starts } = database
    {
      using _ = fixture.unplug(home)
      await waitUntilDown(other, home)
      await ok(other, 'service', 'update', '--detach', '--force', 'db')
      await waitFor('the task says why it waits', async () =>
        (await ok(other, 'service', 'ps', '--no-trunc', 'db')).includes(
          `db_data is on ${home.name}`,
        ),
      )
    }
    await waitFor('the new server starts', () => database.starts > starts)
  })

  test('waits for its node after a power cut', async () => {
    const cluster = await next()
    const { fixture, machines } = cluster
    const waitUntilLost = await startCompanion(cluster, 'unpowered')
    await fixture.cutPower(machines[0])
    await waitUntilLost()
    await fixture.powerOn(machines[0])
  })

  test('returns after a power cut of all nodes, in which its own comes back last', async () => {
    const { fixture, machines } = await next()
    const [home, other, third] = machines
    await Promise.all(machines.map((machine) => fixture.cutPower(machine)))
    await Promise.all([other, third].map((machine) => fixture.powerOn(machine)))
    await waitUntilDown(other, home)
    await fixture.powerOn(home)
  })

  test('stays at home while its disk is full, also when it is killed', async () => {
    const { fixture, database, machines } = await next()
    const [home, other] = machines
    using _ = home.disk?.fill()
    await waitFor('node ls names the disk', async () => {
      // The home's Raft log needs space only when the catalog changes.
      await ok(other, 'node', 'update', `--label-add=at=${performance.now()}`, other.name)
      return /disk/i.test(await ok(other, 'node', 'ls'))
    })
    const { starts } = database
    for (const id of await fixture.containers(home, 'db')) await home.engine?.docker('kill', id)
    await waitFor('another server starts on the full disk', () => database.starts > starts, 120_000)
    const nodes = await ok(other, 'service', 'ps', '--format={{.Node}}', 'db')
    assert.deepEqual(new Set(nodes.split('\n').filter(Boolean)), new Set([home.name]))
  })
})
