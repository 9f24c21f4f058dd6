import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import { silentLog } from '#mesh/base/log.ts'
import { EngineMonitor } from '#node/agent/engine-monitor.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeEngine } from '#test/support/fakes/fake-engine.ts'

/** Starts a monitor, and lets it become idle. `requestsIn` counts what the engine gets in a period. */
async function startIdle() {
  const clock = new FakeClock()
  const engine = new FakeEngine()
  const describe = engine.describe.bind(engine)
  let counts = { ping: 0, describe: 0, list: 0 }
  Object.assign(engine, {
    ping: () => {
      counts.ping++
      return describe()
    },
    describe: () => {
      counts.describe++
      return describe()
    },
  })
  const events = { onHealthy: () => {}, onUnhealthy: () => {}, onListed: () => counts.list++ }
  const monitor = new EngineMonitor({ engine, clock, log: silentLog }, events)
  await monitor.start()
  await clock.run(701_000)
  const requestsIn = async (periodMs: number) => {
    counts = { ping: 0, describe: 0, list: 0 }
    await clock.run(periodMs)
    return counts
  }
  return { clock, engine, monitor, requestsIn }
}

test('an idle engine gets a ping every 5 s, and the other requests every five minutes', async () => {
  const { requestsIn } = await startIdle()
  assert.deepEqual(await requestsIn(300_000), { ping: 59, describe: 1, list: 1 })
})

test('after a change the containers are listed within 10 s, and then ever more rarely', async () => {
  const { monitor, requestsIn } = await startIdle()
  monitor.expectChanges()
  assert.equal((await requestsIn(10_000)).list, 1)
  assert.equal((await requestsIn(150_000)).list, 4)
})

test('the full check runs while a request waits, and after a failed ping', async () => {
  const { clock, engine, monitor, requestsIn } = await startIdle()
  void monitor.call(() => sleep(clock, 10_000))
  assert.equal((await requestsIn(10_000)).describe, 2)
  engine.isUp = false
  await clock.run(5000)
  assert.equal(monitor.isReady, false)
  engine.isUp = true
  const { describe } = await requestsIn(5000)
  assert.deepEqual([monitor.isReady, describe], [true, 1])
})
