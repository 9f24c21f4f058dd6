import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync, readdirSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { saveFile } from '#platform/runtime/save-file.ts'

test('a file that does not fit its disk leaves nothing, and an existing file stays', () => {
  using scope = new DisposableStack()
  const { path: disk } = scope.use(mkdtempDisposableSync(join(tmpdir(), 'meshd-save-')))
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=256k', 'tmpfs', disk])
  scope.defer(() => execFileSync('umount', [disk]))
  const key = join(disk, 'key')
  const tooLarge = Buffer.alloc(1 << 20)
  saveFile(key, 'old', 'fail')

  assert.throws(() => saveFile(key, 'new', 'fail'), { code: 'EEXIST' })
  assert.throws(() => saveFile(key, tooLarge, 'replace'), { code: 'ENOSPC' })
  assert.throws(() => saveFile(join(disk, 'other'), tooLarge, 'fail'), { code: 'ENOSPC' })

  assert.deepEqual(readdirSync(disk), ['key'])
  assert.equal(readFileSync(key, 'utf8'), 'old')
})
