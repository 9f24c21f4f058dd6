import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { parseUnlockKey } from '#mesh/identity/keys.ts'
import { protectedFiles } from '#mesh/node/node-state.ts'
import { startMeshNode } from '#mesh/node/start-mesh-node.ts'
import { AutolockDisk } from '#mesh/storage/autolock-disk.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { feedAutolock } from '#node/state/autolock-feed.ts'
import { unlockKeyOf } from '#model/cluster/cluster.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { waitFor } from '#test/support/eventually.ts'

const host = '127.0.55.9'
const registration = {
  name: 'n1',
  gossipAddress: `${host}:7946`,
  controlAddress: `${host}:2377`,
  dataPathAddress: `${host}:4789`,
  availability: 'active',
  description: { Hostname: 'n1', Platform: {}, Resources: {}, Engine: {}, Runtime: 'process' },
} as const

/** Starts a single-node cluster with autolock on `disk`, and feeds the setting to that disk. */
async function start(disk: AutolockDisk) {
  const { node, mode } = await startMeshNode(
    { registration, listenHost: host, gossipPort: 7946, join: null, autolock: true },
    {
      disk,
      policy: meshPolicy,
      clock: systemClock,
      random: systemRandom,
      log: silentLog,
      eventLoopDelayMs: () => 0,
      fatal: (error) => assert.fail(error),
    },
  )
  const store = new ClusterStore(node)
  const feed = feedAutolock({ node, store, disk, log: silentLog })
  const stop = async (): Promise<void> => {
    await feed[Symbol.asyncDispose]()
    store[Symbol.dispose]()
    await node.stop()
  }
  return { node, mode, store, stop }
}

test('locks the keys of a new autolock cluster, and resumes the same node after an unlock', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'meshd-locked-'))
  const openDisk = (): Promise<AutolockDisk> => AutolockDisk.open(new FsDisk(dir), protectedFiles)
  const readFile = (path: string): string => readFileSync(join(dir, path), 'latin1')
  try {
    const first = await start(await openDisk())
    await waitFor('the key files are encrypted', () => {
      const isWritten = protectedFiles.paths.every((path) => readFile(path).startsWith('MESHLCK1'))
      return isWritten && readFile('lock.json').includes('"isSealed":true')
    })
    const key = unlockKeyOf(first.store.view.catalog)?.key ?? ''
    await first.stop()

    const disk = await openDisk()
    assert.equal(disk.isLocked, true)
    assert.equal(disk.unlock(parseUnlockKey(key) ?? new Uint8Array(32)), true)
    const restarted = await start(disk)
    assert.equal(restarted.mode, 'resumed')
    assert.equal(restarted.node.self, first.node.self)
    await waitFor('the node is the leader', () => restarted.node.leader().isSelf)
    await restarted.stop()
    assert.equal((await openDisk()).isLocked, true)
  } finally {
    rmSync(dir, { recursive: true })
  }
})
