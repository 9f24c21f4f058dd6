import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import { silentLog } from '#mesh/base/log.ts'
import type { LeaderView } from '#mesh/node/mesh-node.ts'
import { whileLeader } from '#manager/leader/while-leader.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/** Starts a controller whose barriers take a second. `take` lets time pass, and returns what happened. */
function start(onPass = (): void => {}) {
  const clock = new FakeClock()
  const steps: string[] = []
  let onLeader: ((view: LeaderView) => void) | null = null
  const node = {
    watchCatalog: () => () => {},
    watchLeader: (listener: (view: LeaderView) => void) => {
      onLeader = listener
      return () => (onLeader = null)
    },
    barrier: () => {
      steps.push('barrier')
      return sleep(clock, 1000)
    },
  }
  const spec = { name: 'tests', kinds: [], resyncMs: 3_600_000 }
  const leader = whileLeader(spec, { node, clock, log: silentLog }, (term) => {
    term.scope.defer(() => void steps.push(`end ${term.view.term}`))
    const pass = (): void => {
      steps.push(`pass ${term.view.term}`)
      onPass()
    }
    return { term, pass }
  })
  return {
    leader,
    elect: (term: number, isSelf = true) => onLeader?.({ leader: null, isSelf, term }),
    take: (ms = 10_000) => clock.run(ms).then(() => steps.splice(0)),
  }
}

test('runs one loop for each term that this node leads, each after a barrier', async () => {
  const { leader, elect, take } = start()
  elect(1, false)
  assert.deepEqual(await take(), [])
  elect(2)
  elect(2)
  assert.deepEqual(await take(), ['barrier', 'pass 2'])
  void leader.current?.term.controller.run()
  assert.deepEqual(await take(), ['pass 2'])
  elect(3)
  assert.deepEqual(await take(), ['end 2', 'barrier', 'pass 3'])
  leader[Symbol.dispose]()
  elect(4)
  assert.deepEqual(await take(), ['end 3'])
  assert.equal(leader.current, null)
})

test('runs no pass if the term ends during the barrier', async () => {
  const { elect, take } = start()
  elect(1)
  assert.deepEqual(await take(1), ['barrier'])
  elect(2, false)
  assert.deepEqual(await take(), ['end 1'])
})

test('repeats the barrier if one is required while it waits, and after a failed pass', async () => {
  let failures = 1
  const { leader, elect, take } = start(() => assert.ok(failures-- <= 0))
  elect(1)
  assert.deepEqual(await take(1), ['barrier'])
  leader.current?.term.requireBarrier()
  assert.deepEqual(await take(), ['barrier', 'pass 1', 'barrier', 'pass 1'])
})
