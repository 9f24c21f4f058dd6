/**
 * Loaded before the ingress: one of its workers stops when a test writes the file `PID-block`, which
 * then is `PID-blocked`, and does nothing more until that is gone. How it goes on is what it says.
 */
import { existsSync, readFileSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { isMainThread } from 'node:worker_threads'

const folder = process.env['TEST_BLOCK_DIR'] ?? ''
const block = join(folder, `${process.pid}-block`)
const blocked = `${block}ed`
const lookMs = 5

if (!isMainThread) setInterval(look, lookMs).unref()

function look(): void {
  try {
    renameSync(block, blocked)
  } catch {
    return
  }
  const end = readFileSync(blocked, 'utf8')
  const never = new Int32Array(new SharedArrayBuffer(4))
  while (existsSync(blocked)) Atomics.wait(never, 0, 0, lookMs)
  if (end === 'throw') throw new Error('a bug')
  // As a thread ends whose memory has run out: nobody clears up.
  if (end === 'vanish') (process as unknown as { reallyExit(): void }).reallyExit()
}
