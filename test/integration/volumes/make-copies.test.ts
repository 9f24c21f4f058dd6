// A backup's copies of several volumes, with the real rsync. The pauses are fakes.
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { dataRemedies } from '#model/remedies.ts'
import { BackupCopy } from '#node/backup/run/backup-copies.ts'
import { makeCopies, type BackupQuieting } from '#node/backup/run/make-copies.ts'
import type { BackupContext } from '#node/backup/run/run-context.ts'
import { copyFault } from '#node/copy/programs.ts'
import { placeAt } from '#node/data/place.ts'
import { volumePaths } from '#node/volumes/volume-files.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

const context = { clock: systemClock, signal: new AbortController().signal } as BackupContext

for (const [why, error, pausesOfDb] of [
  ['outlasts the bound', copyFault('too slow', dataRemedies.avoidPause), 1],
  ['is refused', copyFault('cannot pause the task'), 2],
] as const) {
  test(`a volume whose pause ${why} fails alone, and the others share an instant`, async () => {
    using root = mkdtempDisposableSync(join(tmpdir(), 'make-copies-'))
    const copies = await Array.fromAsync(['uploads', 'db', 'mail'], async (name) => {
      const paths = volumePaths(root.path, name)
      mkdirSync(paths.data, { recursive: true })
      return new BackupCopy(
        await placeAt(name, paths, undefined),
        join(paths.directory, 'copy'),
        '',
      )
    })

    // The tasks write until each pause, and the database writes most.
    const pauses: string[][] = []
    const write = (): void => {
      for (const { place } of copies) {
        const rows = `${pauses.length}`.repeat(place.name === 'db' ? 100_000 : 1)
        writeFileSync(join(place.path, 'rows'), rows)
      }
    }
    write()
    const quieting: BackupQuieting = {
      isPause: true,
      isForAll: true,
      async whileQuiet(places, step) {
        pauses.push(places.map(({ name }) => name))
        write()
        if (pauses.at(-1)?.includes('db')) throw error
        await step(context.signal)
      },
    }

    const failures = await makeCopies(copies, quieting, context)
    assert.deepEqual([...failures], [[copies[1], error]])
    assert.deepEqual(pauses.at(-1), ['uploads', 'mail'])
    assert.equal(pauses.filter((names) => names.includes('db')).length, pausesOfDb)
    for (const copy of copies.filter((it) => !failures.has(it))) {
      assert.equal(readFileSync(join(copy.folder, 'rows'), 'utf8'), `${pauses.length}`)
    }
  })
}
