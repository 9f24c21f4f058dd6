import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Disk } from '#mesh/base/disk.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import {
  clearNodeState,
  protectedFiles,
  loadNodeState,
  saveNodeState,
} from '#mesh/node/node-state.ts'
import { AutolockDisk } from '#mesh/storage/autolock-disk.ts'
import { FailingDisk } from '#test/support/fakes/failing-disk.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'
import { TestCluster } from '../identity/test-cluster.ts'

async function savedState(): Promise<MemoryDisk> {
  const disk = new MemoryDisk()
  const knownPeers = { gossipKeys: [Buffer.alloc(32).toString('base64')], members: [] }
  await saveNodeState(disk, {
    identity: await new TestCluster().member(),
    knownPeers: knownPeers,
  })
  return disk
}

test('reports corruption if only one of the two state files exists', async () => {
  for (const path of ['identity.json', 'members.json']) {
    const disk = await savedState()
    assert.ok((await loadNodeState(disk)) !== null)
    await disk.remove(path)
    await assert.rejects(loadNodeState(disk), (error) => {
      return isFault(error, 'storage/corrupt') && error.fault['path'] === path
    })
  }
})

test('the state loads after a crash at any step of saving it', async () => {
  const state = await loadNodeState(await savedState())
  assert.ok(state !== null)
  const found = await stateAfterEachCrash(async (disk) => saveNodeState(disk, state))
  assert.deepEqual(found, ['none', 'none', 'none', 'member', 'member'])
})

test('the state loads after a crash at any step of clearing it', async () => {
  const state = await loadNodeState(await savedState())
  assert.ok(state !== null)
  const found = await stateAfterEachCrash(clearNodeState, (disk) => saveNodeState(disk, state))
  assert.deepEqual(found, ['member', 'member', 'none', 'none', 'none'])
})

test('a leftover transition marker does not hide a later loss of a file', async () => {
  for (const path of ['identity.json', 'members.json']) {
    const disk = await savedState()
    await disk.replace('unsettled', new Uint8Array())
    assert.ok((await loadNodeState(await AutolockDisk.open(disk, protectedFiles))) !== null)
    await disk.remove(path)
    const restarted = await AutolockDisk.open(disk, protectedFiles)
    await assert.rejects(loadNodeState(restarted), (error) => isFault(error, 'storage/corrupt'))
  }
})

/** Returns whether the node is a member after a crash at each of the first five disk operations. */
async function stateAfterEachCrash(
  change: (disk: Disk) => Promise<void>,
  prepare: (disk: Disk) => Promise<void> = () => Promise.resolve(),
): Promise<string[]> {
  const found: string[] = []
  for (let steps = 0; steps < 5; steps++) {
    const disk = new FailingDisk()
    await prepare(disk)
    disk.writesLeft = steps
    await change(disk).catch((error: unknown) => assert.ok(isFault(error, 'storage/io')))
    found.push((await loadNodeState(disk)) === null ? 'none' : 'member')
  }
  return found
}

test('the error for an empty file includes a remedy', async () => {
  for (const path of ['identity.json', 'members.json']) {
    const disk = await savedState()
    await disk.replace(path, new Uint8Array())
    await assert.rejects(loadNodeState(disk), /hint="restore /)
  }
})
