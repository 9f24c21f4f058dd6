import type { ContainerStatus } from '#model/container-status.ts'
import { maskLastLine } from '#model/secrets/output-mask.ts'
import type { TaskErrorCode } from '#model/observed.ts'
import { failedStartMessage } from '#model/task.ts'
import { withRemedy, type Cause } from '#mesh/base/mesh-error.ts'

/**
 * The terminal status of a task. States and messages are Swarm's, because users search for them.
 */
export interface TaskResult {
  readonly state: 'complete' | 'shutdown' | 'failed' | 'rejected'
  readonly message: string
  readonly err: string
  readonly errCode?: TaskErrorCode
}

/** Longest error in a task's status. `service ps` shows the error on one line. */
const maxErrLength = 500
/** The exit code of a container whose process got SIGKILL, as from the OOM killer. */
export const sigkillExitCode = 137

/** Joins a cause and its hint as a task's error. If that is too long, it cuts the cause. */
export function formatTaskError({ why, hint }: Cause): string {
  const room = maxErrLength - withRemedy('', hint).length
  return withRemedy(why.slice(0, room), hint)
}

/** The result of a task that was stopped on request. */
export const shutdown: TaskResult = { state: 'shutdown', message: 'shutdown', err: '' }

/** Returns the result of a task whose container could not be created. */
export const rejected = (reason: string): TaskResult => ({
  state: 'rejected',
  message: 'preparing',
  err: reason.slice(0, maxErrLength),
})

/** Returns the result of a task whose container could not be started. */
export const failedToStart = (reason: string): TaskResult => ({
  ...failed(reason),
  message: failedStartMessage,
})

/** Returns the result of a task whose container ended abnormally. */
export const failed = (reason: string, errCode?: TaskErrorCode): TaskResult => ({
  state: 'failed',
  message: 'started',
  err: reason.slice(0, maxErrLength),
  ...(errCode && { errCode }),
})

/**
 * Returns the result of a task whose health check failed too often. The error includes the last
 * line of the check's output.
 */
export function unhealthy({ healthOutput }: ContainerStatus, wasHealthy = true): TaskResult {
  const output = healthOutput === undefined ? '' : `: ${healthOutput}`
  const suffix = wasHealthy
    ? ''
    : ' (it was never healthy; a slow start needs a longer start_period)'
  const error = `unhealthy container${output}`.slice(0, maxErrLength - suffix.length)
  return failed(error + suffix, 'unhealthy')
}

/**
 * Replaces what a container printed by a note on where to read it. A task's status reaches events
 * and logs, and a filter could not recognise a secret that was encoded or cut.
 */
export const withoutOutput = (container: ContainerStatus): ContainerStatus => ({
  ...container,
  ...(container.lastLine !== undefined && { lastLine: 'see `meshctl service logs`' }),
  ...(container.healthOutput !== undefined && { healthOutput: 'see `docker inspect` on its node' }),
})

/**
 * Masks the values of a task's variables in what its container printed.
 *
 * @param healthCheck - The command of its health check, whose passwords are masked in that check's output.
 */
export function withMaskedOutput(
  container: ContainerStatus,
  env: readonly string[] = [],
  healthCheck: readonly string[] = [],
): ContainerStatus {
  const { lastLine, healthOutput } = container
  const ofCheck = [...env, `healthcheck=${healthCheck.join(' ')}`]
  return {
    ...container,
    ...(lastLine !== undefined && { lastLine: maskLastLine(lastLine, env) }),
    ...(healthOutput !== undefined && { healthOutput: maskLastLine(healthOutput, ofCheck) }),
  }
}

/** The result of a task whose container is missing, although the agent did not remove it. */
export const containerRemoved: TaskResult = failed('its container was removed outside of meshd')

/**
 * The result of a task whose container was started a second time, for example through
 * `docker restart`.
 */
export const restarted: TaskResult = failed('its container was restarted outside of meshd')

/**
 * The result of a task whose container lost its address, for example through
 * `docker network disconnect`.
 */
export const disconnected: TaskResult = failed(
  'its container was disconnected from the task network',
)

/**
 * The result of a task whose mounted Docker socket was closed. Only a new container can mount the
 * socket that replaced it.
 */
export const socketLost: TaskResult = failed('the Docker socket that it had mounted was closed')

/**
 * Returns the result for a container that exited although the agent did not stop it. A container
 * that the engine is removing has no exit code.
 */
export function resultOfExit(container: ContainerStatus): TaskResult {
  if (container.exitCode === null) return containerRemoved
  if (container.isInterrupted === true) {
    return failed(
      'its container was stopped by a shutdown of the engine or the machine',
      'interrupted',
    )
  }
  if (container.exitCode === 0) return { state: 'complete', message: 'finished', err: '' }
  const reason = exitReason(container)
  const suffix = reason === undefined ? '' : `: ${reason}`
  return failed(`task: non-zero exit (${container.exitCode})${suffix}`, 'exited')
}

/**
 * Explains a non-zero exit. Docker misses an OOM kill within milliseconds of the start, and with
 * cgroups v1 also when the whole machine runs out of memory. So every SIGKILL is reported as a possible one.
 */
function exitReason(container: ContainerStatus): string | undefined {
  const { isOutOfMemory, exitCode, memoryLimitBytes, lastLine } = container
  if (isOutOfMemory) return 'out of memory'
  if (exitCode !== sigkillExitCode) return lastLine
  if (memoryLimitBytes === undefined) return 'killed; perhaps the machine ran short of memory'
  const mebibytes = Math.round(memoryLimitBytes / 2 ** 20)
  return `killed, perhaps out of memory: its limit is ${mebibytes} MiB`
}
