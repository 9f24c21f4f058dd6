import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Disk } from '../../../mesh/base/disk.ts'
import { isFault } from '../../../mesh/base/mesh-error.ts'
import {
  clearNodeState,
  guardedFiles,
  loadNodeState,
  saveNodeState,
} from '../../../mesh/node/node-state.ts'
import { AutolockDisk } from '../../../mesh/storage/autolock-disk.ts'
import { FailingDisk } from '../../support/fakes/failing-disk.ts'
import { MemoryDisk } from '../../support/fakes/memory-disk.ts'
import { TestCluster } from '../identity/test-cluster.ts'

async function savedState(): Promise<MemoryDisk> {
  const disk = new MemoryDisk()
  const acquaintance = { gossipKeys: [Buffer.alloc(32).toString('base64')], members: [] }
  await saveNodeState(disk, {
    identity: await new TestCluster().member(),
    knownPeers: acquaintance,
  })
  return disk
}

test('a node that has lost the half of what it was does not begin anew', async () => {
  for (const path of ['identity.json', 'members.json']) {
    const disk = await savedState()
    assert.ok((await loadNodeState(disk)) !== null)
    await disk.remove(path)
    await assert.rejects(loadNodeState(disk), (error) => {
      return isFault(error, 'storage/corrupt') && error.fault['path'] === path
    })
  }
})

test('wherever its first start is cut off, a node starts again', async () => {
  const state = await loadNodeState(await savedState())
  assert.ok(state !== null)
  const found = await afterEachCut(async (disk) => saveNodeState(disk, state))
  assert.deepEqual(found, ['nobody', 'nobody', 'nobody', 'member', 'member'])
})

test('wherever its leaving is cut off, a node is a member or none', async () => {
  const state = await loadNodeState(await savedState())
  assert.ok(state !== null)
  const found = await afterEachCut(clearNodeState, (disk) => saveNodeState(disk, state))
  assert.deepEqual(found, ['member', 'member', 'nobody', 'nobody', 'nobody'])
})

test('a start that was cut off at its very end excuses no later loss', async () => {
  for (const path of ['identity.json', 'members.json']) {
    const disk = await savedState()
    await disk.replace('unsettled', new Uint8Array())
    assert.ok((await loadNodeState(await AutolockDisk.open(disk, guardedFiles))) !== null)
    await disk.remove(path)
    const restarted = await AutolockDisk.open(disk, guardedFiles)
    await assert.rejects(loadNodeState(restarted), (error) => isFault(error, 'storage/corrupt'))
  }
})

/** What a node finds itself to be when the machine died after no step, one, two and so on. */
async function afterEachCut(
  change: (disk: Disk) => Promise<void>,
  prepare: (disk: Disk) => Promise<void> = () => Promise.resolve(),
): Promise<string[]> {
  const found: string[] = []
  for (let steps = 0; steps < 5; steps++) {
    const disk = new FailingDisk()
    await prepare(disk)
    disk.writesLeft = steps
    await change(disk).catch((error: unknown) => assert.ok(isFault(error, 'storage/io')))
    found.push((await loadNodeState(disk)) === null ? 'nobody' : 'member')
  }
  return found
}

test('an empty file names the way out', async () => {
  for (const path of ['identity.json', 'members.json']) {
    const disk = await savedState()
    await disk.replace(path, new Uint8Array())
    await assert.rejects(loadNodeState(disk), /remedy="restore /)
  }
})
