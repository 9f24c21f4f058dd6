import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LogQuery } from '#model/container-status.ts'
import { ProcessLog } from '#node/containers/process/log.ts'

const fullLog: LogQuery = {
  stdout: true,
  stderr: true,
  follow: false,
  tail: null,
  since: null,
  until: null,
}
const neverAborted = new AbortController().signal

async function read(log: ProcessLog, query: Partial<LogQuery> = {}): Promise<string[]> {
  const texts: string[] = []
  for await (const { text } of log.read({ ...fullLog, ...query }, neverAborted)) {
    texts.push(text.toString())
  }
  return texts
}

test('assembles lines from chunks, and gives each a unique timestamp', async () => {
  const log = new ProcessLog(() => 1_000)
  log.push('stdout', Buffer.from('on'))
  log.push('stderr', Buffer.from('bad\n'))
  log.push('stdout', Buffer.from('e\ntwo\nthr'))
  assert.deepEqual(await read(log), ['bad\n', 'one\n', 'two\n'])
  log.end()
  assert.deepEqual(await read(log, { stderr: false }), ['one\n', 'two\n', 'thr'])
  const times = new Set<string>()
  for await (const { at } of log.read(fullLog, neverAborted)) times.add(at)
  assert.equal(times.size, 4)
  assert.deepEqual([...times], [...times].toSorted())
  assert.equal([...times][1], '1970-01-01T00:00:01.000000001Z')
})

test('filters by tail, since and until', async () => {
  let nowMs = 0
  const log = new ProcessLog(() => nowMs)
  for (nowMs = 1_000; nowMs <= 5_000; nowMs += 1_000) {
    log.push(nowMs % 2_000 === 0 ? 'stderr' : 'stdout', Buffer.from(`${nowMs / 1_000}\n`))
  }
  assert.deepEqual(await read(log, { tail: 2 }), ['4\n', '5\n'])
  assert.deepEqual(await read(log, { tail: 2, stderr: false }), ['3\n', '5\n'])
  assert.deepEqual(await read(log, { tail: 0 }), [])
  const since = '1970-01-01T00:00:02.000000000Z'
  const until = '1970-01-01T00:00:04.000000000Z'
  assert.deepEqual(await read(log, { since, until }), ['2\n', '3\n', '4\n'])
})

test('keeps the newest messages within its capacity, and splits long lines', async () => {
  const log = new ProcessLog(() => 0, 100_000)
  for (let line = 0; line < 10_000; line++) log.push('stdout', Buffer.from(`line ${line}\n`))
  const kept = await read(log)
  assert.ok(kept.length < 1_000)
  assert.equal(kept.at(-1), 'line 9999\n')
  assert.equal(log.lastLine(), 'line 9999')
  log.push('stdout', Buffer.from(`${'x'.repeat(40_000)}\n\n  \n`))
  assert.match(log.lastLine() ?? '', /^x{200}$/)
  const messages = (await read(log)).filter((text) => text.startsWith('x'))
  assert.deepEqual(
    messages.map((text) => text.length),
    [16_384, 16_384, 7_233],
  )
  assert.equal(new ProcessLog(() => 0).lastLine(), null)
})

test('a follower receives later output until the log ends or it aborts', async () => {
  const log = new ProcessLog(() => 0)
  log.push('stdout', Buffer.from('early\n'))
  const follow = { ...fullLog, follow: true }
  const followed = read(log, { follow: true, tail: 0 })
  const controller = new AbortController()
  const reader = log.read(follow, controller.signal)
  assert.equal((await reader.next()).value?.text.toString(), 'early\n')
  const pending = reader.next()
  controller.abort()
  assert.equal((await pending).done, true)
  log.push('stdout', Buffer.from('late\n'))
  log.push('stdout', Buffer.from('rest'))
  log.end()
  assert.deepEqual(await followed, ['late\n', 'rest'])
})
