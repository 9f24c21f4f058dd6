// Preloaded into an ingress with `--import`. When a test writes the file `<pid>-block`, one worker
// renames it to `<pid>-blocked` and blocks until the test deletes it. The file's content selects
// what the worker does next: `throw`, `vanish`, or continue.

import { existsSync, readFileSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { isMainThread } from 'node:worker_threads'

const folder = process.env['TEST_BLOCK_DIR'] ?? ''
const blockPath = join(folder, `${process.pid}-block`)
const blockedPath = `${blockPath}ed`
const pollMs = 5

if (!isMainThread) setInterval(blockIfRequested, pollMs).unref()

function blockIfRequested(): void {
  try {
    renameSync(blockPath, blockedPath)
  } catch {
    return
  }
  const outcome = readFileSync(blockedPath, 'utf8')
  const never = new Int32Array(new SharedArrayBuffer(4))
  while (existsSync(blockedPath)) Atomics.wait(never, 0, 0, pollMs)
  if (outcome === 'throw') throw new Error('a bug')
  // Exit without any clean-up, as a thread does that runs out of memory.
  if (outcome === 'vanish') (process as unknown as { reallyExit(): void }).reallyExit()
}
