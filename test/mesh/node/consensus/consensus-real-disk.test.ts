import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { bootstrapLog } from '#mesh/node/consensus/bootstrap-log.ts'
import { Consensus } from '#mesh/node/consensus/consensus.ts'
import { defaultMaxLogBytes } from '#mesh/node/consensus/snapshotter.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { MemoryNetwork } from '#test/support/fakes/memory-network.ts'
import { createNode, createService, hasService, idOf, testPolicy } from './consensus-cluster.ts'

test('a manager on a real disk recovers all acknowledged writes, across snapshots', async (context) => {
  const folder = await mkdtemp(join(tmpdir(), 'meshd-consensus-'))
  context.after(() => rm(folder, { recursive: true }))
  const clock = new FakeClock()
  const network = new MemoryNetwork({ clock, random: new SeededRandom(1) })
  const fatals: Error[] = []

  async function start(isFirst: boolean): Promise<Consensus> {
    const storage = await RaftStorage.open({ disk: new FsDisk(folder), log: silentLog })
    const bootstrap = { request: 'f', atMs: 1, changes: [createNode('ann', 'manager')] }
    if (isFirst) await bootstrapLog(storage, idOf('ann'), bootstrap)
    return new Consensus({
      self: idOf('ann'),
      policy: testPolicy,
      storage,
      transport: network.attach(idOf('ann'), 'ann:1').transport,
      clock,
      random: new SeededRandom(2),
      log: silentLog,
      fatal: (error) => fatals.push(error),
      snapshotEveryEntries: 10,
      maxLogBytes: defaultMaxLogBytes,
    })
  }

  /**
   * Advances both the fake clock and real time, which the disk needs, until the promise settles.
   */
  async function runUntilSettled<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false
    const markSettled = (): void => {
      isSettled = true
    }
    promise.then(markSettled, markSettled)
    for (let round = 0; round < 1000 && !isSettled; round++) {
      await clock.run(2)
      await sleep(1)
    }
    return promise
  }

  const first = await start(true)
  await runUntilSettled(first.barrier())
  for (let at = 0; at < 35; at++) {
    const changes = [createService(`s${at}`)]
    await runUntilSettled(first.propose({ request: `r${at}`, atMs: at, changes }))
  }
  await first.stop()
  const second = await start(false)
  await runUntilSettled(second.barrier())
  assert.equal(second.catalog().list('service').length, 35)
  assert.ok(hasService(second.catalog(), 's34'))
  const again = { request: 'r34', atMs: 99, changes: [createService('s34')] }
  assert.equal((await runUntilSettled(second.propose(again))).kind, 'applied')
  await second.stop()
  assert.deepEqual(fatals, [])
})
