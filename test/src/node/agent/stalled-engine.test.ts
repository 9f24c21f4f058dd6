// Health checks that time out while the engine itself is slow.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import { startAgent } from './agent-fixture.ts'

/** Starts an agent with one running task, whose engine takes `delayMs` for its own health check. */
async function start() {
  const fixture = await startAgent()
  const { engine, clock } = fixture
  await fixture.assign('t1')
  await clock.run(61_000)

  const stall = { delayMs: 0 }
  const describe = engine.describe.bind(engine)
  engine.describe = () => sleep(clock, stall.delayMs).then(describe)

  /** Lets checks time out for a while. As in Docker, only the change of health causes an event. */
  const timeOutFor = async (durationMs: number): Promise<void> => {
    for (let passedMs = 0; passedMs < durationMs; passedMs += 5000) {
      const container = engine.containers.get('c1') ?? assert.fail()
      container.state = { ...container.state, timedOutCheckAtMs: clock.nowMs() - 15_000 }
      if (container.state.health !== 'unhealthy') engine.setHealth('c1', 'unhealthy')
      await clock.run(5000)
    }
  }
  const isKept = (): boolean => fixture.task('t1')?.serving === true && fixture.drains.length === 0
  return { fixture, engine, clock, stall, timeOutFor, isKept }
}

test('a task whose checks time out on a responsive engine is stopped at once', async () => {
  const { fixture, engine, clock, isKept } = await start()
  engine.change('c1', { health: 'unhealthy', timedOutCheckAtMs: clock.nowMs() - 15_000 })
  await fixture.flush()
  assert.equal(isKept(), false)
})

test('a task outlasts a stall that no periodic check has seen yet', async () => {
  const { engine, clock, stall, timeOutFor, isKept } = await start()
  stall.delayMs = 2000
  await timeOutFor(60_000)
  stall.delayMs = 0
  engine.setHealth('c1', 'healthy')
  await clock.run(20 * 60_000)
  assert.equal(isKept(), true)

  // The time limit starts anew with the next stall.
  stall.delayMs = 2000
  await timeOutFor(60_000)
  assert.equal(isKept(), true)
})

test('a task that still hangs after the stall is stopped once its checks have failed again', async () => {
  const { engine, clock, timeOutFor, isKept } = await start()
  engine.isUp = false
  await clock.run(10_000)
  engine.isUp = true
  await timeOutFor(15_000)
  assert.equal(isKept(), true)
  await timeOutFor(15_000)
  assert.equal(isKept(), false)
})

test('a check that fails with an exit code counts during a stall', async () => {
  const { fixture, engine, clock, stall, isKept } = await start()
  stall.delayMs = 2000
  await clock.run(20_000)
  engine.setHealth('c1', 'unhealthy')
  await fixture.flush()
  assert.equal(isKept(), false)
})

test('an engine that is always slow keeps a hung task for ten minutes', async () => {
  const { stall, timeOutFor, isKept } = await start()
  stall.delayMs = 2000
  await timeOutFor(9.5 * 60_000)
  assert.equal(isKept(), true)
  await timeOutFor(60_000)
  assert.equal(isKept(), false)
})
