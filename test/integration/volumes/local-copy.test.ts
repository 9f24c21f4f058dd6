import assert from 'node:assert/strict'
import { mkdir, mkdtempDisposable, readFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Clock } from '#mesh/base/clock.ts'
import { planFinalCopy, takeBaseline } from '#node/copy/changed-files.ts'
import { preCopy } from '#node/copy/local-copy.ts'
import { requireRsync } from '#node/copy/rsync.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { buildTree, changeTree, describeTree, shellIn } from '#test/support/volumes/file-tree.ts'

const { signal } = new AbortController()

test('a copy in two passes equals its source, whatever changed in between', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'copy-'))
  const from = join(folder.path, 'from')
  const to = join(folder.path, 'to')
  await mkdir(from)
  buildTree(from)
  const copy = await preCopy(from, to, { clock: systemClock, signal })
  assert.deepEqual(describeTree(to), describeTree(from))
  changeTree(from)
  await copy.finish(signal)
  assert.deepEqual(describeTree(to), describeTree(from))
})

test('a node without rsync names the package', async (context) => {
  const path = process.env['PATH']
  context.after(() => void (process.env['PATH'] = path))
  process.env['PATH'] = '/nonexistent'
  await assert.rejects(requireRsync(signal), {
    fault: {
      code: 'volume/copy-failed',
      reason: 'rsync is not installed',
      hint: 'apt install rsync',
    },
  })
})

test('old files are skipped, unless their folder was renamed or the clock was set', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'copy-'))
  shellIn(folder.path, 'mkdir a b c; echo >a/x; echo >b/x; echo >c/x')
  let aheadMs = 60_000
  const clock: Clock = { ...systemClock, nowMs: () => Date.now() + aheadMs }
  const baseline = { ...(await takeBaseline(folder.path, clock, signal)), sinceMs: Infinity }
  const listed = async (): Promise<string[]> => {
    await using final = await planFinalCopy(folder.path, baseline, clock, { signal })
    const list = final.passes.get('changed')
    return list ? (await readFile(list, 'latin1')).split('\0').filter(Boolean).toSorted() : []
  }
  assert.deepEqual(await listed(), [])
  shellIn(folder.path, 'mv a swap; mv b a; mv swap b')
  assert.deepEqual(await listed(), ['./a/x', './b/x'])
  aheadMs = 0
  assert.deepEqual(await listed(), ['./a/x', './b/x', './c/x'])
})
