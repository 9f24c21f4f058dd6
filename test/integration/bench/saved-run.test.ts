import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { pathOf } from '#bench/ingress/programs.ts'
import { SavedRun, type SavedOutcome } from '#bench/saved-run.ts'
import { writeTreeFile } from '#tools/packaging/release.ts'

const skip = pathOf('git') === null && 'git is not installed'
const whole: SavedOutcome = {
  results: [{ name: 'a row', value: 2, unit: 's' }],
  isWhole: true,
  flags: [],
}

test('a run continues only while the product is the same', { skip }, () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-bench-'))
  const git = (...args: string[]) =>
    execFileSync('git', ['-c', 'user.name=test', '-c', 'user.email=test@example.com', ...args], {
      cwd: dir.path,
    })
  const commit = (path: string): void => {
    writeTreeFile(join(dir.path, path), path)
    git('add', path)
    git('commit', '--no-gpg-sign', '-m', path)
  }
  const open = (): SavedRun => new SavedRun(dir.path, join(dir.path, 'runs'))
  git('init', '--quiet')
  commit('src/a.ts')

  const run = open()
  run.add('a', whole)
  commit('src/README.md')
  commit('bench/a.ts')
  assert.deepEqual(open().outcomes, new Map([['a', whole]]))

  writeTreeFile(join(dir.path, 'mesh/b.ts'), '')
  assert.throws(open, /first commit/)
  commit('mesh/b.ts')
  assert.equal(open().outcomes.size, 0)
  assert.throws(() => run.add('b', whole), /the product has changed/)
})
