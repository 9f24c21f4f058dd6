import { test } from 'node:test'
import { RingLoop } from '#platform/io/uring/ring-loop.ts'
import { probeRing } from '#platform/kernel/uring/ring-probe.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { loopContract } from '#test/support/io/loop-contract.ts'

const unavailable = probeRing()
if (unavailable === null) loopContract('RingLoop', () => new RingLoop(systemClock))
else test('RingLoop as a Loop', { skip: unavailable }, () => {})
