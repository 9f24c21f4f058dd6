// Copies and backups with the programs of each supported Debian, and with the newest ones. They run confined.
// restic.test.ts has the restic and rclone of Debian 12, and `test/integration/volumes` its rsync.
import assert from 'node:assert/strict'
import { cp, mkdir, mkdtempDisposable, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { describe, test } from 'node:test'
import { Restic } from '#node/backup/restic.ts'
import { probePrograms } from '#node/copy/versions.ts'
import { debianProgram } from '#test/support/backup/debian-programs.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { runProgram } from '#test/support/daemon.ts'
import { testManager, testTargetDisk, testWorker, usePrograms } from './restic-cases.ts'

/** Runs a file of `test/integration/volumes` with another rsync. */
async function assertPasses(file: string, rsync: string, pattern = '.'): Promise<void> {
  const { NODE_TEST_CONTEXT: _, ...inherited } = process.env
  const env = { ...inherited, PATH: `${dirname(rsync)}:${process.env['PATH']}` }
  const path = join(import.meta.dirname, `../../integration/volumes/${file}.test.ts`)
  const args = ['--test-reporter=tap', `--test-name-pattern=${pattern}`, path]
  const { code, stdout, stderr } = await runProgram(process.execPath, args, {
    env,
    timeoutMs: 300_000,
  })
  assert.equal(code, 0, stdout + stderr)
  assert.match(stdout, /^# pass [1-9]/m)
}

for (const release of [11, 13] as const) {
  test(`copies and moves are exact with the rsync of Debian ${release}`, async () => {
    const rsync = await debianProgram(release, 'rsync')
    await assertPasses('local-copy', rsync, 'equals its source')
    await assertPasses(
      'transfer',
      rsync,
      'copies exactly|changes are sent|changed blocks|later attempt|interrupted',
    )
  })
}

for (const [from, to] of [
  [11, 13],
  [13, 11],
] as const) {
  test(`a move from Debian ${from} to Debian ${to} is exact`, async () => {
    await using prefix = await mkdtempDisposable(join(tmpdir(), 'meshd-rsync-'))
    const scripts = []
    for (const release of [from, to]) {
      const rsync = await debianProgram(release, 'rsync')
      const source = join(rsync, '../../lib')
      const copy = join(prefix.path, 'lib', String(release))
      await cp(source, copy, { recursive: true, verbatimSymlinks: true })
      scripts.push((await readFile(rsync, 'utf8')).replaceAll(source, copy))
    }
    const rsync = join(prefix.path, 'bin/rsync')
    await mkdir(dirname(rsync))
    await writeFile(
      rsync,
      `#!/bin/sh\nif [ "$1" = --server ]; then\n${scripts.join('else\n')}fi\n`,
      { mode: 0o755 },
    )
    await assertPasses('transfer', rsync, 'copies exactly|interrupted')
  })
}

describe('the restic and rclone of Debian 11', () => {
  usePrograms(async () => [await debianProgram(11, 'restic'), await debianProgram(11, 'rclone')])

  test('restic is refused, and rclone for SFTP', async () => {
    const { remedies = {}, ...problems } = await probePrograms()
    assert.deepEqual(Object.keys(problems), ['restic', 'rclone-sftp'])
    assert.deepEqual(Object.keys(remedies), Object.keys(problems))
    const restic = new Restic({ address: 's3:host/b', name: 'r', password: 'p', secret: null })
    await assert.rejects(restic.exists(), /restic 0\.11\.0 is too old/)
  })
})

describe('the rclone of Debian 11, with the newest restic', () => {
  usePrograms(async () => [await debianProgram(11, 'rclone'), await condaProgram('restic')])
  testWorker({ servesSftp: false })
})

describe('the restic and rclone of Debian 13', () => {
  usePrograms(async () => [await debianProgram(13, 'restic'), await debianProgram(13, 'rclone')])
  testTargetDisk()
})

describe('the newest restic and rclone', () => {
  usePrograms(async () => [await condaProgram('restic'), await condaProgram('rclone')])
  testManager()
  testWorker()
})
