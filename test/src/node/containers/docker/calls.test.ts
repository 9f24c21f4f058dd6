import assert from 'node:assert/strict'
import { PassThrough, Readable } from 'node:stream'
import { test } from 'node:test'
import { causeOf } from '#mesh/base/mesh-error.ts'
import { hostRemedies } from '#model/remedies.ts'
import { toNodeError } from '#model/node-errors.ts'
import { DockerCalls, readJsonLines, toEngineFault } from '#node/containers/docker/calls.ts'
import { failed, formatTaskError, rejected } from '#node/task/task-result.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const byteByByte = (text: string): Readable =>
  Readable.from([...Buffer.from(text)].map((byte) => Buffer.from([byte])))

test('parses JSON lines that arrive byte by byte', async () => {
  const objects = await Readable.from(readJsonLines(byteByByte('{"a":"é"}\n\n{"b":2}'))).toArray()
  assert.deepEqual(objects, [{ a: 'é' }, { b: 2 }])
  await assert.rejects(readJsonLines(byteByByte('{"a":\n')).next(), /not JSON/)
})

test('rejects a line of more than 1 MiB', async () => {
  const response = Readable.from([Buffer.alloc(2 ** 20 + 1, 'x')])
  await assert.rejects(readJsonLines(response).next(), /engine\/refused.*overlong/)
})

test('passes on an error of the response', async () => {
  const response = new PassThrough()
  const next = readJsonLines(response).next()
  response.destroy(new Error('reset'))
  await assert.rejects(next, /reset/)
})

test('closes the response when the reader leaves early', async () => {
  const response = new PassThrough()
  response.write('{}\n')
  const reader = readJsonLines(response)
  await reader.next()
  await reader.return(undefined)
  await eventually(() => assert.ok(response.destroyed))
})

test('the hint for missing iptables chains is the whole remedy, also in the status of a task', () => {
  const message = `driver failed on endpoint ${'x'.repeat(500)}: (iptables -t nat -A DOCKER: No chain/target/match by that name.\n (exit status 1))`
  const fault = toEngineFault(Object.assign(new Error(message), { statusCode: 500 }))
  assert.deepEqual(toNodeError(fault).remedy, hostRemedies.restartEngine)
  const text = formatTaskError(causeOf(fault))
  for (const { err } of [failed(text), rejected(text)]) {
    assert.match(err, /^the engine's iptables chains are missing.*: driver failed/)
    assert.match(err, /x \(try: restart the engine\)$/)
  }
})

test('an engine that misses a health check gets more time until it is fast again', async () => {
  const clock = new FakeClock()
  const calls = new DockerCalls({} as never, clock)
  const outcomes: boolean[] = []
  for (const tookMs of [12_000, 12_000, 12_000, 10, 12_000, 60_000]) {
    const respond = () => new Promise<void>((resolve) => clock.after(tookMs, resolve))
    const passed = calls.checkHealth(respond).then(
      () => true,
      () => false,
    )
    await clock.run(tookMs)
    outcomes.push(await passed)
  }
  assert.deepEqual(outcomes, [false, true, true, true, false, false])
})
