import assert from 'node:assert/strict'
import { chmodSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster, joinLine, waitUntilUp } from '#test/support/daemon.ts'

test('a join token that others can read stops a new node, and not a member', async () => {
  await using cluster = new DaemonCluster()
  const manager = await cluster.startNode('manager')
  const path = join(cluster.dir, 'config.yaml')
  writeFileSync(path, `join: ${await joinLine(manager, 'worker')}\n`)
  const worker = cluster.add({ flags: ['--config', path] })
  const startWith = (mode: number): void => {
    chmodSync(path, mode)
    worker.start()
  }

  startWith(0o644)
  await worker.exited()
  assert.equal(worker.exitCode, 2)
  assert.match(worker.log(), /can read the join token in \S+config.yaml[^]*chmod 600/)
  assert.doesNotMatch(worker.log(), /SWMTKN/)

  startWith(0o600)
  await waitUntilUp(worker)
  await worker.stop()

  startWith(0o644)
  await waitUntilUp(worker)
  assert.match((await manager.meshctl('doctor')).stdout, /can read the join token/)
})
