import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { CopyTimes, listSetAside } from '#node/volumes/copy-times.ts'
import { volumePaths } from '#node/volumes/volume-files.ts'

test('a copy has the time of its last write, and the live one has none', async () => {
  using root = mkdtempDisposableSync(join(tmpdir(), 'cöpies '))
  const paths = volumePaths(root.path, 'data')
  const old = 'old-2024-01-01T000000.000Z'
  const replaced = 'replaced-1800000000000'
  for (const [at, name] of [old, replaced, '_data', 'incoming'].entries()) {
    const folder = join(paths.directory, name)
    mkdirSync(folder, { recursive: true })
    writeFileSync(join(folder, 'file'), '')
    utimesSync(join(folder, 'file'), 0, 1000 + at)
    utimesSync(folder, 0, 5)
  }
  const record = { exists: true, hasData: true, ...(await listSetAside(paths)) }
  assert.deepEqual(record.folders, [replaced, old])
  const { signal } = new AbortController()
  const times = { [old]: 1_000_000, [replaced]: 1_001_000 }
  assert.deepEqual(await new CopyTimes().measure([{ paths, record }], signal), [times])

  const stray = { ...record, writtenAtMs: {} }
  const gone = { paths: volumePaths(root.path, 'gone'), record: stray }
  const both = await new CopyTimes().measure([gone, { paths, record: stray }], signal)
  assert.deepEqual(both, [{}, { ...times, _data: 1_002_000 }])
})
