import assert from 'node:assert/strict'
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'
import { StreamedLog, type StreamedLogOptions } from '#platform/runtime/log/streamed-log.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

let dir: string
let path: string
let descriptor: number

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'streamed-'))
  path = join(dir, 'log')
  descriptor = openSync(path, 'a')
})

afterEach(() => {
  closeSync(descriptor)
  rmSync(dir, { recursive: true })
})

function open(overrides: Partial<StreamedLogOptions> = {}): StreamedLog {
  const defaults = { name: 'n1', area: 'access', message: 'request' } as const
  return new StreamedLog({ format: 'json', ...defaults, descriptor, ...overrides })
}

test('writes each line as a JSON object with the fields of the main log', async () => {
  await open().write([{ path: '/a' }, { path: '/b\n' }])
  const lines = readFileSync(path, 'utf8').trimEnd().split('\n')
  const parsed = lines.map((line) => JSON.parse(line) as Record<string, unknown>)
  assert.deepEqual(
    parsed.map(({ hostname, area, msg, path: requested }) => [hostname, area, msg, requested]),
    [
      ['n1', 'access', 'request', '/a'],
      ['n1', 'access', 'request', '/b\n'],
    ],
  )
})

test('writes the lines of concurrent calls complete and in order', async () => {
  const log = open()
  const calls = Array.from({ length: 20 }, (_, call) =>
    log.write(Array.from({ length: 50 }, (_each, at) => ({ at: 50 * call + at }))),
  )
  await log.flush(new FakeClock())
  await Promise.all(calls)
  const lines = readFileSync(path, 'utf8').trimEnd().split('\n')
  const numbers = lines.map((line) => (JSON.parse(line) as { at: number }).at)
  assert.deepEqual(numbers, [...Array.from({ length: 1000 }).keys()])
})

test('writes the pretty format of the main log', async () => {
  await open({ format: 'pretty' }).write([{ path: '/a', status: 200 }])
  assert.match(readFileSync(path, 'utf8'), / info {2}n1 access request path=\/a status=200\n$/)
})

test('drops lines without an error when the descriptor is closed', async () => {
  const closed = open({ descriptor: 1_000_000 })
  const writes = await Promise.allSettled([
    closed.write([{ path: '/a' }]),
    closed.write([{ path: '/b' }]),
  ])
  assert.deepEqual(
    writes.map(({ status }) => status),
    ['fulfilled', 'fulfilled'],
  )
})
