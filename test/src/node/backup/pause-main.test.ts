import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { entryScripts } from '#platform/runtime/paths.ts'

/** Pauses the container `a` at an engine whose first `unpause` fails. Returns the calls and the exit code. */
async function pauseUntil(limitMs: number, closesInput: boolean): Promise<[string[], unknown]> {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'meshd-pause-'))
  const calls: string[] = []
  await using engine = createServer((req, res) => {
    res.writeHead(calls.push(req.url ?? '') === 2 ? 500 : 204).end()
  })
  const socket = join(folder.path, 'docker.sock')
  await once(engine.listen(socket), 'listening')
  const child = spawn(process.execPath, [entryScripts.backupPause, socket, String(limitMs), 'a'])
  const exited = once(child, 'exit')
  assert.equal(String(await once(child.stdout, 'data')), 'paused\n')
  if (closesInput) child.stdin.destroy()
  return [calls, (await exited)[0]]
}

const thawed = ['/containers/a/pause', '/containers/a/unpause', '/containers/a/unpause']

test('a task is thawed when the daemon is gone', async () => {
  assert.deepEqual(await pauseUntil(3_600_000, true), [thawed, 0])
})

test('a task is thawed at the time limit, and the exit code says so', async () => {
  assert.deepEqual(await pauseUntil(1, false), [thawed, 1])
})
