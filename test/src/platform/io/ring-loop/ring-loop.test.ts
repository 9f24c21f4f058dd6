import { loopContract } from '#test/support/io/loop-contract.ts'
import { testEngine, testLoop } from '#test/support/io/test-loop.ts'

loopContract(`RingLoop on ${testEngine}`, testLoop)
