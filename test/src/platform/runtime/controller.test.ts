import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import { silentLog } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { CatalogDelta } from '#mesh/catalog/types.ts'
import {
  Controller,
  failingControllers,
  type ControllerPass,
} from '#platform/runtime/controller.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const resyncMs = 600_000

/** Starts a controller of the kind `volume`, and counts its passes and log lines. */
function start(pass: ControllerPass = () => {}, clock = new FakeClock()) {
  const listeners = new Set<(delta: CatalogDelta) => void>()
  const seen = { passes: 0, levels: [] as string[] }
  const record = (level: string) => () => void seen.levels.push(level)
  const log = { ...silentLog, debug: record('debug'), warn: record('warn'), error: record('error') }
  const watchCatalog = (listener: (delta: CatalogDelta) => void) => {
    listeners.add(listener)
    return () => void listeners.delete(listener)
  }
  const counted: ControllerPass = (signal) => {
    seen.passes++
    return pass(signal)
  }
  const spec = { name: 'volumes', kinds: ['volume'], resyncMs, pass: counted }
  const controller = new Controller(spec, { node: { watchCatalog }, clock, log })
  const remove = (kind: string, reset = false): void => {
    for (const listener of listeners) {
      listener({ index: 1, reset, upserts: [], removals: [{ kind, id: 'x' }] })
    }
  }
  return { controller, clock, seen, remove, listeners }
}

test('runs a pass at its start, for its kinds, for a reset and at the resync, and at no other time', async () => {
  const { clock, seen, remove } = start()
  const passesAfter = async (ms: number) => clock.run(ms).then(() => seen.passes)
  assert.equal(await passesAfter(0), 1)
  remove('task')
  assert.equal(await passesAfter(0), 1)
  remove('volume')
  assert.equal(await passesAfter(0), 2)
  remove('task', true)
  assert.equal(await passesAfter(resyncMs - 1), 3)
  assert.equal(await passesAfter(1), 4)
})

test('events during a pass share the next one', async () => {
  const clock = new FakeClock()
  const { seen, remove } = start(() => sleep(clock, 1000), clock)
  await clock.run(1)
  for (let count = 0; count < 5; count++) remove('volume')
  await clock.run(500)
  assert.equal(seen.passes, 1)
  await clock.run(10_000)
  assert.equal(seen.passes, 2)
})

test('logs a bug as an error, and repeats the pass with a back-off that events do not shorten', async () => {
  let isBroken = true
  const { clock, seen, remove } = start(() => assert.ok(!isBroken))
  for (let count = 0; count < 500; count++) {
    remove('volume')
    await clock.run(100)
  }
  assert.ok(seen.passes > 3 && seen.passes < 12, `${seen.passes} passes`)
  assert.deepEqual(seen.levels, ['error'])
  isBroken = false
  const failed = seen.passes
  await clock.run(resyncMs / 2)
  assert.equal(seen.passes, failed + 1)
})

test('is named as failing while a bug recurs, until a pass succeeds or it stops', async () => {
  let isBroken = true
  const { controller, clock, remove } = start(() => assert.ok(!isBroken))
  const failingAfter = async (ms: number) => clock.run(ms).then(failingControllers)
  assert.deepEqual(await failingAfter(0), [])
  assert.deepEqual(await failingAfter(10_000), ['volumes'])
  isBroken = false
  assert.deepEqual(await failingAfter(60_000), [])
  isBroken = true
  remove('volume')
  assert.deepEqual(await failingAfter(10_000), ['volumes'])
  controller[Symbol.dispose]()
  assert.deepEqual(await failingAfter(60_000), [])
})

test('repeats a pass after a fault without an event, and warns once the fault persists', async () => {
  let faults = 6
  const { clock, seen } = start(() => {
    if (faults-- > 0) throw new MeshError({ code: 'raft/no-leader' })
  })
  await clock.run(resyncMs / 2)
  assert.equal(seen.passes, 7)
  assert.deepEqual(seen.levels, ['debug', 'debug', 'debug', 'warn', 'debug', 'debug'])
})

test('disposal aborts the pass, ignores its error, and starts no other', async () => {
  const clock = new FakeClock()
  const { controller, seen, remove, listeners } = start(async (signal) => {
    await sleep(clock, 1000, signal)
    signal.throwIfAborted()
  }, clock)
  await clock.run(1)
  remove('volume')
  controller[Symbol.dispose]()
  await controller.run()
  await clock.run(2 * resyncMs)
  assert.deepEqual({ ...seen, listeners: listeners.size }, { passes: 1, levels: [], listeners: 0 })
})
