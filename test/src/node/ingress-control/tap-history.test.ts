import assert from 'node:assert/strict'
import {
  appendFileSync,
  existsSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { fairLimitOf } from '#node/ingress-control/history-records.ts'
import { TapHistory } from '#node/ingress-control/tap-history.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { sampleTapLine } from '#test/support/interface/tap-line.ts'
import type { HistoryQuery, HistoryRecord, TapFilter } from '#wire/tap.ts'

const hourMs = 3_600_000
const limits = { maxBytes: 40_000, keptBytes: 20_000 }

function setUp(t: TestContext) {
  const dataDir = mkdtempSync(join(tmpdir(), 'history-'))
  t.after(() => rmSync(dataDir, { recursive: true }))
  const clock = new FakeClock()
  clock.advance(30 * 24 * hourMs)

  const open = () => {
    const deps = {
      dataDir,
      clock,
      log: silentLog,
      slotOf: (task: string) => (task === 'third' ? 3 : undefined),
    }
    const history = new TapHistory(deps, limits)
    history.setEnabled(true)

    const write = (...records: Partial<HistoryRecord>[]) => {
      const failed = { ...sampleTapLine, notable: 'failed', status: 502, endedAtMs: clock.nowMs() }
      return history.write(
        records.map((it) => `${JSON.stringify({ ...failed, ...it })}\n`).join(''),
        0,
      )
    }
    const query = (filter: TapFilter = {}, more: Partial<HistoryQuery> = {}) =>
      history.query({ filter, minAgeMs: 0, maxAgeMs: Infinity, maxLines: 1000, ...more })
    const idsOf = async (...args: Parameters<typeof query>) =>
      (await query(...args)).lines
        .map(({ requestId }) => requestId)
        .sort()
        .join('')
    return { history, write, query, idsOf }
  }
  return { dataDir, clock, open, path: join(dataDir, 'requests/history.jsonl') }
}

test('a record outlasts a restart and a torn line, in a file that only its owner reads', async (t) => {
  const { clock, open, path } = setUp(t)
  const first = open()
  await first.write({ requestId: 'a', task: 'third', reason: 'closed\n' })
  await first.history.close()
  assert.equal(await first.write({ requestId: 'late' }), false)
  assert.equal(statSync(path).mode & 0o777, 0o600)
  appendFileSync(path, '{"requestId":"to')
  clock.advance(1000)

  const { write, query, idsOf } = open()
  await write({ requestId: 'b' })
  assert.equal(await idsOf(), 'ab')
  const changed = { requestId: 'a', task: 'third', taskSlot: 3, reason: 'closed%0A' }
  assert.deepEqual((await query({ requestId: 'a' })).lines, [
    { ...sampleTapLine, ...changed, notable: 'failed', status: 502, ageMs: 1000 },
  ])
})

test('it stores nothing of a line but the fields of a tap', async (t) => {
  const { open, path } = setUp(t)
  const { history, write, idsOf } = open()
  await history.write('no JSON\n{"requestId":"incomplete"}\n', 0)
  await write({ requestId: 'a', cookie: 'secret' } as Partial<HistoryRecord>)
  assert.equal(await idsOf(), 'a')
  assert.doesNotMatch(readFileSync(path, 'utf8'), /secret|incomplete/)
})

test('each filter and the period select their records', async (t) => {
  const { clock, open } = setUp(t)
  const { write, idsOf } = open()
  await write({ requestId: 'a', host: 'A.test.:8443', path: '/api/x', route: 'r' })
  clock.advance(2 * hourMs)
  await write({
    requestId: 'b',
    host: 'b.test',
    service: 'db',
    status: 200,
    answerMs: 900,
    client: '10.0.0.2',
    caller: 'app',
  })

  const cases: readonly (readonly [TapFilter, string])[] = [
    [{ host: 'a.test' }, 'a'],
    [{ routes: ['r'] }, 'a'],
    [{ target: { services: ['db'], routes: [] } }, 'b'],
    [{ target: { services: [], routes: ['r'] } }, 'a'],
    [{ statuses: [{ from: 500, to: 599 }] }, 'a'],
    [{ pathPrefix: '/api' }, 'a'],
    [{ client: '10.0.0.0/8' }, 'b'],
    [{ client: 'app' }, 'b'],
    [{ minDurationMs: 500 }, 'b'],
  ]
  for (const [filter, ids] of cases) assert.equal(await idsOf(filter), ids, JSON.stringify(filter))
  assert.deepEqual(
    [await idsOf({}, { maxAgeMs: hourMs }), await idsOf({}, { minAgeMs: hourMs })],
    ['b', 'a'],
  )
})

test('a flood stays within the size, leaves other sites their records, and is counted', async (t) => {
  const { clock, open, path } = setUp(t)
  const { write, query, idsOf } = open()
  await write({ requestId: 'a', route: 'shop' })
  for (let batch = 0; batch < 20; batch++) {
    clock.advance(1000)
    await write(...Array.from({ length: 50 }, () => ({ route: 'flood' })))
    assert.ok(statSync(path).size <= limits.maxBytes)
  }

  assert.equal(await idsOf({ routes: ['shop'] }), 'a')
  assert.equal((await query({ routes: ['shop'] })).leftOut, 0)
  const { lines, dropped, leftOut } = await query({}, { maxLines: 10 })
  assert.ok(leftOut > 0 && lines.some(({ route }) => route === 'shop'))
  assert.equal(lines.length + dropped + leftOut, 1001)
})

test('small shares stay whole, and the others divide the rest', () => {
  assert.equal(fairLimitOf([10, 500, 100], 110), 50)
  assert.equal(fairLimitOf([10, 100], 110), Infinity)
})

test('a record leaves the disk after seven days, and all do when the history is turned off', async (t) => {
  const { clock, open, path } = setUp(t)
  const { history, write, query, idsOf } = open()
  await write({ requestId: 'old' })
  clock.advance(7 * 24 * hourMs)
  assert.equal(await idsOf(), 'old')
  clock.advance(hourMs)
  await write()
  assert.equal(existsSync(path), false)

  await write({ requestId: 'new' })
  history.setEnabled(false)
  await write({ requestId: 'newer' })
  assert.deepEqual([existsSync(path), (await query()).gap], [false, 'history-off'])
})

test('a failed write is reported and counted, and the next one may succeed', async (t) => {
  const { dataDir, open } = setUp(t)
  writeFileSync(join(dataDir, 'requests'), '')
  const { history, write, query } = open()
  assert.equal(await write({}), true)
  assert.match(history.error ?? '', /ENOTDIR/)
  assert.equal((await query()).gap, 'history-unreadable')

  rmSync(join(dataDir, 'requests'))
  await write({})
  const { lines, leftOut } = await query()
  assert.deepEqual([history.error, lines.length, leftOut], [undefined, 1, 1])
})
