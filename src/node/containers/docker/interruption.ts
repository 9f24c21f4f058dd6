/**
 * Distinguishes a program that completed from one that its engine or machine stopped.
 *
 * A stopping engine sends SIGTERM, and a well-behaved server then exits with 0. The engine records
 * nothing that sets this apart from a completion, so the time of the exit decides: it is an
 * interruption if the engine is shutting down now, or has been started again since.
 */
import { stat } from 'node:fs/promises'
import { request } from 'node:http'
import { uptime } from 'node:os'
import type { ContainerInspectInfo } from 'dockerode'
import type { Clock } from '#mesh/base/clock.ts'
import { responseTo } from '#platform/runtime/http-request.ts'
import type { DockerCalls } from './calls.ts'
import { EngineStoppedError, requireEngineNotStopped } from '../socket-activation.ts'

/** Marks a container that was created while the engine had `live-restore` enabled. */
export const liveRestoreLabel = 'mesh.live-restore'

/** Access to the engine, both through the API client and through its socket. */
export interface InterruptionDeps {
  readonly socketPath: string
  readonly calls: DockerCalls
  readonly clock: Clock
}

/**
 * The exit code that a starting engine records for a container whose process is gone, as after a
 * power cut. The time of that exit is the engine's start, and so later than the boot.
 */
const lostExitCode = 255
const closedSocketCodes = new Set(['ECONNREFUSED', 'ECONNRESET', 'ENOENT', 'EPIPE'])

/**
 * Whether the engine or the machine may have caused the exit of a container. A program that
 * completed unobserved shortly before such a restart counts too: running it again is the safe error.
 *
 * @throws MeshError `engine/unreachable` if the engine does not respond in time.
 */
export async function wasInterrupted(
  container: ContainerInspectInfo,
  deps: InterruptionDeps,
): Promise<boolean> {
  const { socketPath, calls, clock } = deps
  const finishedAtMs = Date.parse(container.State.FinishedAt)
  if (finishedAtMs < clock.nowMs() - uptime() * 1000) return true
  const mayBeLost = container.State.ExitCode === lostExitCode
  if (!mayBeLost && container.Config.Labels[liveRestoreLabel] === 'true') {
    const info = (await calls.run(() => calls.docker.info())) as { LiveRestoreEnabled?: boolean }
    // Such an engine leaves its containers running when it stops and when it starts.
    if (info.LiveRestoreEnabled === true) return false
  }
  if (await calls.run((signal) => isShuttingDown(socketPath, signal))) return true
  const startedAtMs = await engineStartMs(deps)
  // A start in the future means that the clock was set back, and proves nothing about the exit.
  return finishedAtMs <= startedAtMs && startedAtMs <= clock.nowMs()
}

/**
 * Whether the engine refuses connections. It closes its listeners before it stops containers, but
 * still serves those that are open, and even starts containers for them. So this opens a new one.
 */
export async function isShuttingDown(socketPath: string, signal: AbortSignal): Promise<boolean> {
  try {
    await requireEngineNotStopped(socketPath)
  } catch (error) {
    return error instanceof EngineStoppedError
  }
  try {
    const response = await responseTo(request({ socketPath, path: '/_ping', agent: false, signal }))
    response.resume()
    return false
  } catch (error) {
    if (closedSocketCodes.has((error as NodeJS.ErrnoException).code ?? '')) return true
    throw error
  }
}

/**
 * Estimates when the engine started, which the API does not report. An engine recreates its default
 * network at each start, after it has stopped the containers that survived a crash. With
 * `--bridge=none`, the modification time of the socket is used.
 */
async function engineStartMs({ socketPath, calls }: InterruptionDeps): Promise<number> {
  const bridge = await calls.find(() => calls.docker.getNetwork('bridge').inspect())
  if (bridge !== null) return Date.parse(bridge.Created)
  return (await calls.run(() => stat(socketPath))).mtimeMs
}
