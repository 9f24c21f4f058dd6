import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { isHealthCheckStarting } from '#node/data/health-check-start.ts'
import { entryScripts } from '#platform/runtime/paths.ts'

/** The inspection of a container whose last health check has ended at `endMs`. */
const checkedAt = (endMs: number, intervalMs = 0) => ({
  Config: { Healthcheck: { Interval: intervalMs * 1e6 } },
  State: { Health: { Log: [{ End: new Date(endMs).toISOString() }] } },
})

/**
 * Pauses the container `a` at an engine whose first `unpause` fails. In the first `dueInspections`, its
 * health check is due, and the first `slowFreezes` fail. Returns the calls and the exit code.
 */
async function pauseUntil(
  limitMs: number,
  closesInput: boolean,
  dueInspections = 0,
  slowFreezes = 0,
): Promise<[string[], unknown]> {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'meshd-pause-'))
  const calls: string[] = []
  await using engine = createServer((req, res) => {
    const call = req.url?.replace('/containers/a/', '') ?? ''
    const count = calls.filter((each) => each === call).length
    calls.push(call)

    const sinceCheckMs = count < dueInspections ? 30_000 : 0
    if (call === 'json') res.end(JSON.stringify(checkedAt(Date.now() - sinceCheckMs)))
    else if (call === 'pause' && count < slowFreezes) res.writeHead(500).end('unable to freeze')
    else res.writeHead(call === 'unpause' && count === 0 ? 500 : 204).end()
  })
  const socket = join(folder.path, 'docker.sock')
  await once(engine.listen(socket), 'listening')
  const child = spawn(process.execPath, [entryScripts.taskPause, socket, String(limitMs), 'a'])
  const exited = once(child, 'exit')
  assert.equal(String(await once(child.stdout, 'data')), 'paused\n')
  if (closesInput) child.stdin.destroy()
  return [calls, (await exited)[0]]
}

const thawed = ['json', 'pause', 'unpause', 'unpause']

test('a task is thawed when the daemon is gone', async () => {
  assert.deepEqual(await pauseUntil(3_600_000, true), [thawed, 0])
})

test('a task is thawed at the time limit, and the exit code says so', async () => {
  assert.deepEqual(await pauseUntil(1, false), [thawed, 1])
})

test('a pause waits for a health check that is due', async () => {
  assert.deepEqual(await pauseUntil(3_600_000, true, 1), [['json', ...thawed], 0])
})

test('a pause is tried again while a process waits for the disk', async () => {
  const calls = ['json', 'pause', 'pause', 'pause', 'unpause', 'unpause']
  assert.deepEqual(await pauseUntil(3_600_000, true, 0, 2), [calls, 0])
})

test('a health check that is always due only delays the pause', async () => {
  const [calls, exitCode] = await pauseUntil(3_600_000, true, Infinity)
  assert.deepEqual([calls.slice(-4), exitCode], [thawed, 0])
})

const startsAt = (intervalMs: number, times: number[]) =>
  times.filter((nowMs) => isHealthCheckStarting(checkedAt(0, intervalMs), nowMs))

test('a health check counts as starting from just before it is due until its process runs', () => {
  assert.deepEqual(startsAt(2000, [0, 1400, 1600, 2000, 3400, 3600]), [1600, 2000, 3400])
  assert.deepEqual(startsAt(200, [0, 90, 110]), [110])
  assert.deepEqual(startsAt(0, [2000, 30_000]), [30_000])
  assert.equal(isHealthCheckStarting({ Config: {}, State: {} }, 0), false)
  const State = { StartedAt: new Date(0).toISOString(), Health: { Log: [] } }
  assert.equal(isHealthCheckStarting({ Config: {}, State }, 30_000), true)
})
