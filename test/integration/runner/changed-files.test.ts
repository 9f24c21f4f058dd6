// What `npm test -- --changed` takes as changed. It needs git, which the tests of `npm test` do not get.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { listChangedFiles } from '#test/runner/changed.ts'

/** Creates a repository with one commit on `main`, and then runs `script` in it. */
function repositoryAfter(script: string) {
  const folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-changed-'))
  const setup = `git init -q -b main; git config user.name a; git config user.email a@example.com
    for name in kept edited staged deleted renamed; do echo $name >$name; done
    echo ignored >.gitignore; git add .; git commit -qm first`
  const env = { PATH: process.env['PATH'], HOME: folder.path }
  execFileSync('sh', ['-ec', `${setup}\n${script}`], { cwd: folder.path, env })
  return folder
}

test('a clean checkout has no changed file', () => {
  using repository = repositoryAfter('touch kept ignored')
  assert.deepEqual(listChangedFiles(repository.path, 'HEAD'), [])
})

test('lists edited, staged, deleted and untracked files, and both names of a renamed file', () => {
  using repository = repositoryAfter(`echo >>edited; echo >>staged; git add staged; rm deleted
    git mv renamed moved; mkdir new; touch 'new/ä b'`)
  const changed = ['deleted', 'edited', 'moved', 'new/ä b', 'renamed', 'staged']
  assert.deepEqual(listChangedFiles(repository.path, 'HEAD'), changed)
})

test("a base adds the branch's commits, but not the later commits of the base", () => {
  using repository = repositoryAfter(`git branch work; echo >>kept; git commit -qam theirs
    git switch -q work; echo >>staged; git commit -qam ours; echo >>edited`)
  assert.deepEqual(listChangedFiles(repository.path, 'HEAD'), ['edited'])
  assert.deepEqual(listChangedFiles(repository.path, 'main'), ['edited', 'staged'])
  assert.throws(() => listChangedFiles(repository.path, 'unknown'), { status: 128 })
})
