import type { Clock } from '#mesh/base/clock.ts'
import { chooseEngine, type Engine } from '#platform/io/engine.ts'
import type { Loop } from '#platform/io/loop.ts'
import { NodeLoop } from '#platform/io/node/node-loop.ts'
import { RingLoop } from '#platform/io/uring/ring-loop.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

/**
 * The I/O engine under test: the one that a node would choose, unless MESHD_INGRESS_ENGINE is
 * `node`. In CI, each test file that imports this module runs once with each engine.
 */
export const testEngine: Engine = chooseEngine(
  process.env['MESHD_INGRESS_ENGINE'] === 'node' ? 'node' : 'auto',
).engine

/** Creates a loop that does not balance connections with other threads. */
export const createLoop = (engine: Engine, clock: Clock): Loop =>
  engine === 'io_uring' ? new RingLoop(clock) : new NodeLoop(clock)

/** Creates a loop of the engine under test. */
export const testLoop = (clock: Clock = systemClock): Loop => createLoop(testEngine, clock)
