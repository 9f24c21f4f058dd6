import type { Clock } from '../../mesh/base/clock.ts'
import { KernelError, trackResources } from '../kernel/syscalls.ts'
import { probeRing, describeRingError } from '../kernel/uring/ring-probe.ts'
import { ConnectionHandoff, type Handoff } from './connection-handoff.ts'
import type { Loop } from './loop.ts'
import { NodeLoop } from './node/node-loop.ts'
import { RingLoop } from './uring/ring-loop.ts'
import type { ConnectionBalancer } from './connection-balancer.ts'

export type Engine = 'io_uring' | 'node'

export interface EngineChoice {
  readonly engine: Engine
  readonly because: string
  /** What was asked for cannot be had. */
  readonly isInstead: boolean
}

export interface WorkerLoop {
  readonly engine: Engine
  readonly loop: Loop
  /** Why it is not the one that was chosen. */
  readonly refusal: string | null
}

/** What the kernel is spoken to through: a ring where it allows one, unless `net` is asked for. */
export function chooseEngine(
  asked: Engine | 'auto',
  refusal: () => string | null = probeRing,
): EngineChoice {
  if (asked === 'node') return { engine: 'node', because: 'asked for', isInstead: false }
  const because = refusal()
  if (because !== null) {
    return { engine: 'node', because: `no ring: ${because}`, isInstead: asked === 'io_uring' }
  }
  return {
    engine: 'io_uring',
    because: asked === 'io_uring' ? 'asked for' : 'the kernel allows it',
    isInstead: false,
  }
}

/** Of a thread that shares its clients with nobody. */
export function loopOf(engine: Engine, clock: Clock): Loop {
  return engine === 'io_uring' ? new RingLoop(clock) : new NodeLoop(clock)
}

/**
 * The engine was chosen with a single ring. Rings count against the memory that a user may lock,
 * which others may have used up since: this thread then goes on with Node's sockets.
 */
export function workerLoopOf(
  chosen: Engine,
  clock: Clock,
  {
    shares,
    send,
  }: { readonly shares: ConnectionBalancer; readonly send: (guest: Handoff) => void },
): WorkerLoop {
  if (chosen === 'node') {
    const loop = new NodeLoop(clock, new ConnectionHandoff(shares, send))
    return { engine: 'node', loop, refusal: null }
  }
  try {
    return { engine: 'io_uring', loop: new RingLoop(clock, shares), refusal: null }
  } catch (error) {
    if (!(error instanceof KernelError)) throw error
    // Node closes what it opened itself.
    trackResources(null)
    // Rings hear of clients from rings: this one keeps whomever the kernel gives it.
    return { engine: 'node', loop: new NodeLoop(clock), refusal: describeRingError(error) }
  }
}
