import assert from 'node:assert/strict'
import { existsSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { runPackageWithOnly } from '#test/support/package/documents.ts'

test('a full release names all that it lacks, and builds nothing', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-clone-'))
  const out = join(dir.path, 'dist')
  const { code, stderr } = await runPackageWithOnly([], '--all', '--out', out)
  assert.equal(code, 1)
  assert.match(stderr, /^try: apt install dpkg patchelf( libatomic1\S*)*$/m)
  assert.equal(existsSync(out), false)
})
