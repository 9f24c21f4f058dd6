import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkDataDirVersion } from '#meshd/config/data-dir-version.ts'
import { explainFault } from '#meshd/lifecycle/explain-fault.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const refusedWith = (text: RegExp) => (error: Error) => text.test(explainFault(error))

test('a member may skip releases, and goes back no further than one from its newest', async () => {
  const disk = new MemoryDisk()
  await disk.replace('identity.json', new Uint8Array(1))
  const start = (version: string) => checkDataDirVersion(disk, version)
  for (const version of ['1.1.0', '1.3.0', '1.6.1', '1.5.2']) await start(version)
  await assert.rejects(start('1.4.0'), refusedWith(/install meshd 1.6.1 again/))
})

test('a node without a cluster starts with any version', async () => {
  const disk = new MemoryDisk()
  for (const version of ['1.9.0', '1.4.0']) await checkDataDirVersion(disk, version)
  await disk.replace('identity.json', new Uint8Array(1))
  await checkDataDirVersion(disk, '1.5.0')
})
