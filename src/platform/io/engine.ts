import type { Clock } from '#mesh/base/clock.ts'
import { KernelError, trackResources } from '../kernel/syscalls.ts'
import { describeRingError, probeRing } from '../kernel/uring/ring-probe.ts'
import type { ConnectionHandoff } from './node/node-listeners.ts'
import type { Loop } from './loop.ts'
import { NodeLoop } from './node/node-loop.ts'
import { RingLoop } from './uring/ring-loop.ts'

/** The implementation of `Loop`: io_uring, or Node's own sockets. */
export type Engine = 'io_uring' | 'node'

/** The engine that the ingress uses, and why, in words for the operator. */
export interface EngineChoice {
  readonly engine: Engine
  readonly reason: string
  /** io_uring was requested but is unavailable. */
  readonly isFallback: boolean
}

/** A worker thread's loop and the engine that it really uses. */
export interface WorkerLoop {
  readonly engine: Engine
  readonly loop: Loop
  /** Why this thread could not use the chosen engine. Null if it does. */
  readonly fallbackReason: string | null
}

/** Chooses io_uring if it works on this host, unless `node` is requested. */
export function chooseEngine(
  requested: Engine | 'auto',
  probe: () => string | null = probeRing,
): EngineChoice {
  if (requested === 'node') return { engine: 'node', reason: 'requested', isFallback: false }
  const isRequested = requested === 'io_uring'
  const failure = probe()
  if (failure === null) {
    return { engine: 'io_uring', reason: isRequested ? 'requested' : 'detected', isFallback: false }
  }
  return { engine: 'node', reason: `io_uring is unavailable: ${failure}`, isFallback: isRequested }
}

/**
 * Creates a worker's loop, and falls back to Node's sockets if the kernel refuses the ring. That
 * can happen although the probe succeeded, because rings count against the user's RLIMIT_MEMLOCK.
 *
 * @param handoff - The io_uring engine uses only its balancer, and passes sockets between rings.
 */
export function createWorkerLoop(
  chosen: Engine,
  clock: Clock,
  handoff: ConnectionHandoff,
): WorkerLoop {
  if (chosen === 'node') {
    return { engine: 'node', loop: new NodeLoop(clock, handoff), fallbackReason: null }
  }
  try {
    return { engine: 'io_uring', loop: new RingLoop(clock, handoff.balancer), fallbackReason: null }
  } catch (error) {
    if (!(error instanceof KernelError)) throw error
    // Node closes its own descriptors when the thread exits.
    trackResources(null)
    // The other threads hand off only between rings, so this one takes no part in balancing.
    return { engine: 'node', loop: new NodeLoop(clock), fallbackReason: describeRingError(error) }
  }
}
