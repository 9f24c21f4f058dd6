import assert from 'node:assert/strict'
import {
  mkdirSync,
  mkdtempDisposableSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmdirSync,
  statSync,
  truncateSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import {
  AccessLogFile,
  accessLogPath,
  type AccessLogLimits,
} from '#node/ingress-control/access-log-file.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const nodeHosts = () => new Set(['203.0.113.2', '2001:db8::2'])

function setUp(t: TestContext, limits: Partial<AccessLogLimits> = {}) {
  const folder = mkdtempDisposableSync(join(tmpdir(), 'access-log-'))
  t.after(() => folder.remove())
  const path = accessLogPath(folder.path, {})
  const clock = new FakeClock()
  const all = { maxBytes: 1000, minFreeBytes: 0, minFreeShare: 0, ...limits }
  const file = new AccessLogFile(path, { clock, log: silentLog, nodeHosts }, all)
  file.setEnabled(true)
  const write = (text: string, dropped = 0) => file.write(Buffer.from(text), dropped)
  const contents = () =>
    Object.fromEntries(
      readdirSync(folder.path).map((name) => [name, readFileSync(join(folder.path, name), 'utf8')]),
    )
  return { path, clock, file, write, contents }
}

test('uses the folder that systemd has made for logs', () => {
  assert.equal(
    accessLogPath('/data', { LOGS_DIRECTORY: '/var/log/meshd:/x' }),
    '/var/log/meshd/access.log',
  )
})

test('follows a rename and a truncation without a signal, and is closed to other users', async (t) => {
  const { path, write, contents } = setUp(t)
  await write('one\n')
  renameSync(path, `${path}.1`)
  await write('two\n')
  assert.deepEqual(contents(), { 'access.log': 'two\n', 'access.log.1': 'one\n' })
  truncateSync(path)
  await write('three\n')
  assert.equal(contents()['access.log'], 'three\n')
  assert.equal(statSync(path).mode & 0o007, 0)
})

test('keeps two files of bounded size without logrotate', async (t) => {
  const { write, contents } = setUp(t, { maxBytes: 4 })
  await Promise.all(['a', 'b', 'c', 'd', 'e'].map((line) => write(`${line}\n`)))
  assert.deepEqual(contents(), { 'access.log': 'e\n', 'access.log.full': 'c\nd\n' })
})

test('writes nothing to a disk that is nearly full', async (t) => {
  const { path, file, write, contents } = setUp(t, { minFreeBytes: Infinity, minFreeShare: 2 })
  assert.equal(await write('a\nb\n'), true)
  assert.deepEqual(contents(), { 'access.log': '' })
  assert.deepEqual(file.observe(), {
    path,
    isFailing: true,
    lostLines: 2,
    reason: 'its disk is nearly full',
  })
})

test('recovers from a failure, and reports the lost lines for a day', async (t) => {
  const { path, clock, file, write } = setUp(t)
  await write('a\n')
  renameSync(path, `${path}.1`)
  mkdirSync(path)
  await write('b\n', 2)
  assert.partialDeepStrictEqual(file.observe(), { isFailing: true, lostLines: 3 })
  rmdirSync(path)
  await write('c\n')
  assert.equal(readFileSync(path, 'utf8'), 'c\n')
  assert.match(file.observe()?.reason ?? '', /EISDIR/)
  clock.advance(24 * 3600_000)
  assert.deepEqual(file.observe(), { path, isFailing: false, lostLines: 0, reason: null })
})

const json = (peer: string, client: string, mark = ''): string =>
  `{"ClientAddr":"${peer}:1","ClientHost":"${client}",${mark}"RequestPath":"/ä 203.0.113.2 -"}\n`

const sample = (ident: string, mark: string): string =>
  [
    `203.0.113.2 ${ident} - [now]\n203.0.113.22 - 203.0.113.2 - [now]\n`,
    `2001:db8::2 ${ident} ann [now]\n`,
    json('[2001:db8::2]', '198.51.100.1', mark),
    json('198.51.100.1', '198.51.100.1'),
    json('10.0.0.1', '203.0.113.2', mark),
  ].join('')

test('marks the lines of nodes in both formats, and no text of a client counts', async (t) => {
  const { write, contents } = setUp(t)
  await write(sample('-', ''))
  assert.equal(contents()['access.log'], sample('node', '"ClientIsNode":true,'))
})
