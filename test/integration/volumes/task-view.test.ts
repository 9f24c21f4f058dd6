// A process with a mount namespace of its own takes the place of a task.
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { test } from 'node:test'
import { shellCommand } from '#node/backup/run/shell-command.ts'
import { findHiddenFolder } from '#node/containers/task-mounts.ts'
import { shellIn } from '#test/support/volumes/file-tree.ts'

/** The commands on the host before the start, in the task, and on the host afterwards; and the result. */
const cases: Record<string, readonly [string, string, string, string | null]> = {
  'the same folder': ['', '', '', null],
  'a link to the folder': ['mv data real; ln -s real data', '', '', null],
  'a disk below the folder': ['mount --bind disk data/sub', '', '', null],
  'another volume below the folder': ['', 'mount --bind disk task/other', '', null],
  'a volume of the image below the folder': ['', 'mount --bind disk task/sub', '', 'data/sub'],
  'a tmpfs of the task': ['', 'mount -t tmpfs x task/sub; echo >task/sub/file', '', null],
  'a later disk on an empty folder': ['', '', 'mount --bind disk data/other', null],
  'a replaced folder': ['', '', 'mv data old; cp -a old data', 'data'],
  'a disk that was unmounted': ['mount --bind disk data', '', 'umount -l data', 'data'],
  'a disk that was mounted later': ['', '', 'mount --bind disk data', 'data'],
  'a disk below the folder that was unmounted': [
    'mount --bind disk data/sub',
    '',
    'umount -l data/sub',
    'data/sub',
  ],
  'a later disk that covers files': [
    'echo >data/sub/file',
    '',
    'mount --bind disk data/sub',
    'data/sub',
  ],
}

for (const [name, [before, inTask, after, expected]] of Object.entries(cases)) {
  test(`${name} hides ${expected === null ? 'no' : 'the'} files of a task`, async (t) => {
    const root = mkdtempSync(join(tmpdir(), 'view-'))
    t.after(() => {
      shellIn(
        root,
        'for it in data/sub data/other data; do umount -l $it 2>/dev/null || true; done',
      )
      rmSync(root, { recursive: true })
    })
    shellIn(
      root,
      `mkdir -p data/sub data/other disk task; echo >data/file; echo >disk/file\n${before}`,
    )
    const script = `mount --rbind data task\n${inTask}\necho; exec cat`
    const task = spawn('unshare', ['--mount', 'sh', '-ec', script], { cwd: root })
    t.after(() => task.kill())
    await once(task.stdout, 'data')
    shellIn(root, after)
    const target = join(root, 'task')
    const targets = [target, ...(inTask.includes('other') ? [join(target, 'other')] : [])]
    const found = await findHiddenFolder(
      { pid: task.pid ?? 0, target, targets },
      join(root, 'data'),
    )
    assert.equal(found && relative(root, found.onHost), expected)
  })
}

function run(command: string): string {
  const [shell = '', ...args] = shellCommand(command)
  const { status, stdout } = spawnSync(shell, args, { encoding: 'utf8' })
  return `${status} ${stdout}`
}

test('a dump or a check fails if any command of its pipe does, also where /bin/sh lacks pipefail', () => {
  assert.equal(run('(echo half; exit 3) | cat'), '3 half\n')
  assert.equal(run(`printf '%s' "it's $#" | cat # a comment`), "0 it's 0")
})
