// PostgreSQL through a move that a power cut follows, and one that fills a disk. `interruptions.test.ts` has the faults during a move.
import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import { describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { shapeLinks } from '#test/support/volumes/shaped-link.ts'
import { useDatabaseCluster, type DatabaseCluster } from './database-cluster.ts'

/**
 * Starts a move to the second machine, and returns during its first copy. The link is slow
 * until the result is disposed.
 */
async function startMove({ machines }: DatabaseCluster) {
  const [home, target, third] = machines
  // The copy then takes several seconds.
  using scope = new DisposableStack()
  scope.use(shapeLinks([home], '40mbit'))
  await ok(third, 'volume', 'move', '--detach', 'db_data', target.name)
  await eventually(() => {
    assert.ok(globSync(`${target.engine?.volumeDir('db_data')}/incoming*/base/*/*`).length > 0)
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

  test('stays at home if the disk of the target fills up during the move', async () => {
    const cluster = await next()
    const [home, target, third] = cluster.machines
    using faults = await startMove(cluster)
    faults.use(target.disk?.fill())
    await waitUntilSettled(cluster, third)
    assert.equal(await cluster.database.machine(), home)
  })
})
