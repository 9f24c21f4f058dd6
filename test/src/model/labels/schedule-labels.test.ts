import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nextRunMs, scheduleOf } from '#model/labels/schedule-labels.ts'
import { parseMeshLabels } from '#model/labels/mesh-labels.ts'

/** The next `count` times in UTC, without seconds and year. */
function timesOf(pattern: string, timeZone: string, from: string, count: number): string[] {
  const schedule = scheduleOf({
    'mesh.job.schedule': pattern,
    'mesh.job.timezone': timeZone,
  })
  assert.ok(schedule, pattern)
  let atMs = Date.parse(from)
  return Array.from({ length: count }, () => {
    atMs = nextRunMs(schedule, atMs) ?? 0
    return new Date(atMs).toISOString().slice(5, 16)
  })
}

test('runs a daily job once on the days on which the clocks change', () => {
  assert.deepEqual(timesOf('30 2 * * *', 'Europe/Berlin', '2025-03-29T00:00Z', 3), [
    '03-29T01:30',
    '03-30T01:00',
    '03-31T00:30',
  ])
  assert.deepEqual(timesOf('30 2 * * *', 'Europe/Berlin', '2025-10-25T00:00Z', 3), [
    '10-25T00:30',
    '10-26T00:30',
    '10-27T01:30',
  ])
})

test('gives a later time for every moment of the hour that is repeated', () => {
  for (const pattern of ['30 2 * * *', '*/20 * * * *', '@hourly']) {
    const labels = { 'mesh.job.schedule': pattern, 'mesh.job.timezone': 'Europe/Berlin' }
    const schedule = scheduleOf(labels)
    assert.ok(schedule)
    for (let minute = 0; minute < 180; minute += 5) {
      const nowMs = Date.UTC(2025, 9, 25, 23, 30 + minute)
      assert.ok((nextRunMs(schedule, nowMs) ?? 0) > nowMs, `${pattern} at minute ${minute}`)
    }
  }
})

test('keeps the interval of a frequent job while the clocks change', () => {
  for (const day of ['03-30', '10-26']) {
    assert.deepEqual(
      timesOf('*/30 * * * *', 'Europe/Berlin', `2025-${day}T00:00Z`, 4),
      ['00:30', '01:00', '01:30', '02:00'].map((time) => `${day}T${time}`),
    )
  }
})

test('reads names, steps and a field for seconds', () => {
  assert.deepEqual(timesOf('@weekly', 'UTC', '2025-01-01T00:00Z', 1), ['01-05T00:00'])
  assert.deepEqual(timesOf('0 0/30 9 ? * MON', 'UTC', '2025-01-01T00:00Z', 2), [
    '01-06T09:00',
    '01-06T09:30',
  ])
})

test('a prefix names the time zone, in place of the label', () => {
  for (const prefix of ['CRON_TZ', 'TZ']) {
    const pattern = `${prefix}=Asia/Tokyo 30 2 * * *`
    assert.deepEqual(timesOf(pattern, 'Europe/Berlin', '2025-01-01T00:00Z', 1), ['01-01T17:30'])
  }
  const local = timesOf('CRON_TZ=Local 30 2 * * *', 'Asia/Tokyo', '2025-01-01T00:00Z', 1)
  assert.deepEqual(local, ['01-01T17:30'])
  assert.deepEqual(timesOf('CRON_TZ=Asia/Tokyo @midnight', 'UTC', '2025-01-01T00:00Z', 1), [
    '01-01T15:00',
  ])
})

test('an interval keeps its length over midnight and a change of the clocks, whenever it is asked', () => {
  for (const pattern of ['@every 1h30m', '@every 1.5h', 'CRON_TZ=Europe/Berlin @every 90m']) {
    for (const from of ['2025-03-29T21:00Z', '2025-03-29T22:29Z']) {
      assert.deepEqual(timesOf(pattern, 'Europe/Berlin', from, 3), [
        '03-29T22:30',
        '03-30T00:00',
        '03-30T01:30',
      ])
    }
  }
})

test('names the label that is invalid', () => {
  const daily = { 'mesh.job.schedule': '@daily' }
  const cases: [Record<string, string>, RegExp][] = [
    [{ 'mesh.job.schedule': '61 * * * *' }, /^mesh.job.schedule=61 .*cron expression.*minute/],
    [{ 'mesh.job.schedule': 'CRON_TZ=Mars/Olympus @every 1h' }, /Mars.Olympus is no time zone/],
    [{ 'mesh.job.schedule': 'CRON_TZ= @daily' }, /time zone is malformed/],
    [{ 'mesh.job.schedule': '*/90 * * * *' }, /write @every 90m/],
    [{ 'mesh.job.schedule': '@every 0s' }, /needs a duration/],
    [{ 'mesh.job.schedule': '@every day' }, /needs a duration/],
    [{ 'mesh.job.schedule': '1.5 * * * *' }, /other characters/],
    [{ 'mesh.job.schedule': '' }, /cron expression/],
    [{ 'mesh.job.schedule': '@reboot' }, /cron expression/],
    [{ 'mesh.job.schedule': '2030-01-01T00:00:00' }, /cron expression/],
    [{ 'mesh.job.schedule': '0 0 30 2 *' }, /no date matches/],
    [{ ...daily, 'mesh.job.timezone': 'Mars/Olympus' }, /timezone=Mars.*time zone/],
    [{ ...daily, 'mesh.job.timezone': '' }, /time zone/],
    [{ ...daily, 'mesh.job.concurrency': 'queue' }, /forbid, replace or allow/],
    [{ ...daily, 'mesh.job.missed': 'all' }, /run or skip/],
    [{ 'mesh.job.missed': 'run' }, /no effect without mesh.job.schedule/],
    [{ 'mesh.job.shedule': '@daily' }, /did you mean mesh.job.schedule\?/],
  ]
  for (const [labels, message] of cases) {
    assert.match(parseMeshLabels(labels).problems[0]?.text ?? '', message)
  }
})
