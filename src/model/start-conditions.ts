// The one rule for whether a service may start after another: in a deploy, a rollback, `stack start` and a restore.
import type { ServiceDependency } from './dependencies.ts'
import type { JobStatus, Task } from './docker.ts'
import { compareTaskStates, hasEnded } from './task.ts'

/**
 * Longest wait for a dependency that only has to start. Swarm ignores `depends_on`, so one that does not start
 * must not block for long.
 */
export const maxStartWaitMs = 30_000

/** Whether a dependency is met, may yet be met, or has failed. */
export type DependencyState = 'met' | 'waiting' | 'failed'

/** What is known about a service that another one waits for. */
export interface AwaitedService {
  /** How many ready tasks count. It is 0 for a service that is stopped or sleeps, and for a job with a schedule. */
  readonly needed: number
  /** The state of a job's awaited run. Undefined for any other service. */
  readonly run?: JobStatus['State'] | undefined
  /** Its tasks of the awaited version or run, without those that meshd has stopped. */
  readonly tasks: readonly Pick<Task, 'Status'>[]
}

/** Decides a condition of `depends_on`. After `failed`, a service that is restarted may still meet it. */
export function checkCondition(
  condition: ServiceDependency['condition'],
  { needed, run, tasks }: AwaitedService,
): DependencyState {
  const states = tasks.map(({ Status }) => Status.State)
  const hasStarted = states.some((state) => compareTaskStates(state, 'starting') >= 0)
  if (needed === 0 || (condition === 'service_started' && hasStarted)) return 'met'
  if (run !== undefined) return run === 'running' ? 'waiting' : run === 'failed' ? 'failed' : 'met'

  const ready = states.filter((state) => state === 'running' || state === 'complete')
  if (ready.length >= needed) return 'met'
  return states.some((state) => hasEnded(state) && state !== 'complete') ? 'failed' : 'waiting'
}
