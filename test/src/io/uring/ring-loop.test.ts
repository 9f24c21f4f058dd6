import { test } from 'node:test'
import { RingLoop } from '../../../../src/io/uring/ring-loop.ts'
import { probeRing } from '../../../../src/kernel/uring/ring-probe.ts'
import { systemClock } from '../../../../src/runtime/system-clock.ts'
import { loopContract } from '../../../support/io/loop-contract.ts'

const unavailable = probeRing()
if (unavailable === null) loopContract('RingLoop', () => new RingLoop(systemClock))
else test('RingLoop as a Loop', { skip: unavailable }, () => {})
