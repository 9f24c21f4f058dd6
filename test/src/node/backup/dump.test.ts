import assert from 'node:assert/strict'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { TaskView } from '#model/task.ts'
import { runDump } from '#node/backup/run/dump.ts'
import type { BackupContext } from '#node/backup/run/run-context.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

for (const code of [0, 1]) {
  test(`the error of an empty dump that exits with ${code} has no password`, async () => {
    await using folder = await mkdtempDisposable(join(tmpdir(), 'meshd-dump-'))
    const task = { id: 't', spec: { settings: {}, env: ['DB_PASSWORD=horse'] } }
    const command = {
      output: [{ stream: 'stderr', message: Buffer.from('wrong password horse\n') }],
      exitCode: () => Promise.resolve(code),
    }
    const context = {
      clock: systemClock,
      signal: new AbortController().signal,
      taskAccess: () => Promise.resolve({ exec: () => Promise.resolve(command) }),
    }

    const failure = await runDump(
      task as unknown as TaskView,
      'pg_dumpall',
      join(folder.path, 'dump'),
      context as unknown as BackupContext,
    )
    assert.match(describeFault(failure), /: wrong password \$\{DB_PASSWORD\}/)
  })
}
