import assert from 'node:assert/strict'
import { test } from 'node:test'
import { getSyscalls } from '#platform/kernel/syscalls.ts'
import { WaitPolicy } from '#platform/kernel/wait-policy.ts'

const skip = process.platform !== 'linux'
const normal = 0
const realTime = 1
const batch = 3

/** Creates a `WaitPolicy` for a fake thread that starts with the given scheduling policy. */
function createPolicy(policy: number) {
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
  const waitPolicy = new WaitPolicy(Object.assign({ ...calls }, scheduler), 'Seccomp:\t0\n')
  const policyAfter = (iterations: number, completionsEach: number): number => {
    for (let iteration = 0; iteration < iterations; iteration++) {
      waitPolicy.countIteration(completionsEach)
    }
    waitPolicy.startTick()
    return thread.policy
  }
  return { thread, waitPolicy, policyAfter }
}

test('uses SCHED_BATCH under high load, but not for one client or a burst', { skip }, () => {
  const { policyAfter } = createPolicy(normal)
  assert.equal(policyAfter(50, 8), batch)
  assert.equal(policyAfter(1000, 2), normal)
  assert.equal(policyAfter(2, 20), normal)
})

test('restores the normal policy when the ring goes idle', { skip }, () => {
  const { thread, waitPolicy, policyAfter } = createPolicy(normal)
  assert.equal(policyAfter(50, 8), batch)
  waitPolicy.goIdle()
  assert.equal(thread.policy, normal)
})

test('keeps a policy that the operator set, before or after the start', { skip }, () => {
  assert.equal(createPolicy(realTime).policyAfter(50, 8), realTime)
  assert.equal(createPolicy(batch).policyAfter(1, 1), batch)
  const { thread, policyAfter } = createPolicy(normal)
  thread.policy = realTime
  assert.equal(policyAfter(50, 8), realTime)
})
