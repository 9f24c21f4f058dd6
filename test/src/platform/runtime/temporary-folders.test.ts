import assert from 'node:assert/strict'
import { existsSync, mkdtempDisposableSync } from 'node:fs'
import { test } from 'node:test'
import { claimTemporaryFolders, temporaryPrefix } from '#platform/runtime/temporary-folders.ts'

test('a daemon deletes the temporary folders of its predecessor, and of no other daemon', async () => {
  await claimTemporaryFolders(`/data/${process.pid}/one`)
  using own = mkdtempDisposableSync(temporaryPrefix('restic'))
  await claimTemporaryFolders(`/data/${process.pid}/other`)
  using foreign = mkdtempDisposableSync(temporaryPrefix('restic'))

  await claimTemporaryFolders(`/data/${process.pid}/one`)
  assert.deepEqual([existsSync(own.path), existsSync(foreign.path)], [false, true])
})
