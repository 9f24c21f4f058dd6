import type { Clock } from '../../../mesh/base/clock.ts'
import { chooseEngine, createLoop, type Engine } from '../../../src/io/engine.ts'
import type { Loop } from '../../../src/io/loop.ts'
import { systemClock } from '../../../src/runtime/system-clock.ts'

/**
 * The I/O engine under test: the one that a node would choose, unless MESHD_INGRESS_ENGINE is
 * `node`. In CI, each test file that imports this module runs once with each engine.
 */
export const testEngine: Engine = chooseEngine(
  process.env['MESHD_INGRESS_ENGINE'] === 'node' ? 'node' : 'auto',
).engine

/** Creates a loop of the engine under test. */
export const testLoop = (clock: Clock = systemClock): Loop => createLoop(testEngine, clock)
