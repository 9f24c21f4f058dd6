import assert from 'node:assert/strict'
import { test } from 'node:test'
import { getSyscalls } from '../../../../src/kernel/syscalls.ts'
import { WaitPolicy } from '../../../../src/kernel/uring/wait-policy.ts'

const skip = process.platform !== 'linux'
const [usual, realTime, batch] = [0, 1, 3]

/** Of a thread whose policy is a number here. */
function paced(policy: number) {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  const thread = { policy }
  const scheduler = {
    sched_getscheduler: () => thread.policy,
    sched_setscheduler: (_thread: number, wanted: number) => {
      thread.policy = wanted
      return 0
    },
  }
  const pace = new WaitPolicy(Object.assign({ ...calls }, scheduler), 'Seccomp:\t0\n')
  const policyAfter = (turns: number, completionsEach: number): number => {
    for (let turn = 0; turn < turns; turn++) pace.countIteration(completionsEach)
    pace.startTick()
    return thread.policy
  }
  return { thread, pace, policyAfter }
}

test('a thread gives way in a crowd, not to one quick client or a short burst', { skip }, () => {
  const { policyAfter } = paced(usual)
  assert.equal(policyAfter(50, 8), batch)
  assert.equal(policyAfter(1000, 2), usual)
  assert.equal(policyAfter(2, 20), usual)
})

test('it falls asleep as a prompt one', { skip }, () => {
  const { thread, pace, policyAfter } = paced(usual)
  assert.equal(policyAfter(50, 8), batch)
  pace.goIdle()
  assert.equal(thread.policy, usual)
})

test("the operator's policy stays, whenever it was chosen", { skip }, () => {
  assert.equal(paced(realTime).policyAfter(50, 8), realTime)
  assert.equal(paced(batch).policyAfter(1, 1), batch)
  const { thread, policyAfter } = paced(usual)
  thread.policy = realTime
  assert.equal(policyAfter(50, 8), realTime)
})
