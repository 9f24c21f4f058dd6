// PostgreSQL through moves and drains, with partitions, power cuts and full disks during them.
import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import { describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'
import { shapeLinks } from '#test/support/volumes/shaped-link.ts'
import { useDatabaseCluster, waitUntilDown, type DatabaseCluster } from './database-cluster.ts'

/**
 * Starts a move to the second machine, and returns during its first or its final copy. The link is slow
 * until the result is disposed.
 */
async function moveUntil({ fixture, machines }: DatabaseCluster, copy: 'first' | 'final') {
  const [home, target, third] = machines
  // The copy then takes several seconds.
  using scope = new DisposableStack()
  scope.use(shapeLinks([home], '40mbit'))
  await ok(third, 'volume', 'move', '--detach', 'db_data', target.name)
  await eventually(async () => {
    if (copy === 'final') assert.deepEqual(await fixture.containers(home, 'db'), [])
    else assert.ok(globSync(`${target.engine?.volumeDir('db_data')}/incoming*/base/*/*`).length > 0)
  }, 120_000)
  return scope.move()
}

/** Waits until no move is in progress, and the server runs at the volume's home. */
async function waitUntilSettled({ database }: DatabaseCluster, observer: Machine): Promise<void> {
  const check = async (): Promise<void> => {
    const state = await ok(observer, 'volume', 'inspect', '-f', '{{.State}} {{.Home}}', 'db_data')
    assert.equal(state, `in use ${(await database.machine()).name}`)
  }
  await eventually(check, 180_000, 500)
}

describe('PostgreSQL in moves', { skip: enginesUnavailable() }, () => {
  const next = useDatabaseCluster()

  test('moves by command, and survives a power cut of its new home right after', async () => {
    const { fixture, database, ledger, machines } = await next()
    const [home, target] = machines
    await ok(home, 'volume', 'move', 'db_data', target.name)
    await ledger.waitForWrites()
    assert.equal(await database.machine(), target)
    await fixture.cutPower(target)
    await fixture.powerOn(target)
  })

  test('leaves a node that the docker CLI drains', async () => {
    const { database, machines } = await next()
    const [home, other] = machines
    await dockerOn(other)('node', 'update', '--availability=drain', home.name)
    await waitFor(
      'it runs on another node',
      async () => (await database.machine()) !== home,
      120_000,
    )
    await ok(other, 'node', 'update', '--availability=active', home.name)
  })

  for (const [copy, side, fault] of [
    ['first', 'source', 'a partition'],
    ['final', 'target', 'a partition'],
    ['first', 'target', 'a power cut'],
    ['final', 'source', 'a power cut'],
  ] as const) {
    test(`has one valid copy after ${fault} of the ${side} in the ${copy} copy`, async () => {
      const cluster = await next()
      const { fixture, machines } = cluster
      const machine = machines[side === 'source' ? 0 : 1]
      const observer = machines[2]
      using _ = await moveUntil(cluster, copy)
      if (fault === 'a partition') {
        fixture.setPlugged(machine, false)
        await waitUntilDown(observer, machine).finally(() => fixture.setPlugged(machine, true))
      } else {
        await fixture.cutPower(machine)
        await waitUntilDown(observer, machine)
        await fixture.powerOn(machine)
      }
      await waitUntilSettled(cluster, observer)
    })
  }

  test('stays at home if the disk of the target fills up during the move', async () => {
    const cluster = await next()
    const [home, target, third] = cluster.machines
    using faults = await moveUntil(cluster, 'first')
    faults.use(target.disk?.fill())
    await waitUntilSettled(cluster, third)
    assert.equal(await cluster.database.machine(), home)
  })
})
