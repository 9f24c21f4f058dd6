import type { Clock } from '#mesh/base/clock.ts'
import { KernelError } from '../kernel/syscalls.ts'
import { describeRingError, probeRing } from '../kernel/uring/ring-probe.ts'
import type { ConnectionBalancer } from './connection-balancer.ts'
import type { Loop } from './loop.ts'
import { RingLoop, type Engine } from './ring-loop/ring-loop.ts'

export type { Engine }

/** The engine that the ingress uses, and why, in words for the operator. */
export interface EngineChoice {
  readonly engine: Engine
  readonly reason: string
  /** io_uring was requested but is unavailable. */
  readonly isFallback: boolean
}

/** A worker thread's loop. */
export interface WorkerLoop {
  readonly loop: Loop
  /** Why this thread could not use the chosen engine. Null if it does. */
  readonly fallbackReason: string | null
}

/** Chooses io_uring if it works on this host, unless epoll is requested. */
export function chooseEngine(
  requested: Engine | 'auto',
  probe: () => string | null = probeRing,
): EngineChoice {
  if (requested === 'epoll') {
    return { engine: 'epoll', reason: 'requested', isFallback: false }
  }

  const isRequested = requested === 'io_uring'
  const failure = probe()
  if (failure === null) {
    return { engine: 'io_uring', reason: isRequested ? 'requested' : 'detected', isFallback: false }
  }
  return { engine: 'epoll', reason: `io_uring is unavailable: ${failure}`, isFallback: isRequested }
}

/**
 * Creates a worker's loop, and falls back to epoll if the kernel refuses the ring. That
 * can happen although the probe succeeded, because rings count against the user's RLIMIT_MEMLOCK.
 */
export function createWorkerLoop(
  chosen: Engine,
  clock: Clock,
  balancer: ConnectionBalancer,
): WorkerLoop {
  try {
    return { loop: new RingLoop(chosen, clock, balancer), fallbackReason: null }
  } catch (error) {
    if (!(error instanceof KernelError) || chosen === 'epoll') throw error
    // The other threads hand off only between rings, so this one takes no part in balancing.
    return { loop: new RingLoop('epoll', clock), fallbackReason: describeRingError(error) }
  }
}
