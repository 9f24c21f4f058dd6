import { errorMessage, MeshError, type Fault } from '#mesh/base/mesh-error.ts'

/** Why a `ContainerEngine` call failed. The code decides whether the agent retries the call. */
export interface EngineFault extends Fault {
  readonly code:
    /** The request got no response: the engine is down, or blocked on this one container. */
    | 'engine/unreachable'
    | 'engine/no-such-container'
    | 'engine/no-such-command'
    | 'engine/no-free-port'
    /** The image is not on the node, and the registry refused the pull. */
    | 'engine/image-missing'
    /** The image is not on the node, and the registry did not respond. A retry may succeed. */
    | 'engine/registry-silent'
    /** A secret or config is not in this node's catalog. A retry may succeed. */
    | 'engine/data-missing'
    | 'engine/start-failed'
    /** The engine responded with an error. */
    | 'engine/refused'
  /** Text for the operator. It becomes the error in the task status. */
  readonly reason: string
}

/** Creates the error that an engine throws. */
export function engineFault(
  code: EngineFault['code'],
  reason: string,
  cause?: unknown,
): MeshError<EngineFault> {
  return new MeshError({ code, reason }, cause === undefined ? undefined : { cause })
}

/** The error for a task that must run, and does not. */
export const taskNotRunning = (): Error =>
  engineFault('engine/no-such-container', 'the task is not running')

/** Whether `error` carries an `EngineFault`. */
export const isEngineFault = (error: unknown): error is MeshError<EngineFault> =>
  error instanceof MeshError && error.fault.code.startsWith('engine/')

/** Whether a request got no response, so that the engine may or may not have acted on it. */
export const isUnreachable = (error: unknown): boolean =>
  isEngineFault(error) && error.fault.code === 'engine/unreachable'

/** Whether the same call may succeed later without any change by the operator. */
export const isRetryable = (error: unknown): boolean =>
  isEngineFault(error) &&
  ['engine/registry-silent', 'engine/data-missing'].includes(error.fault.code)

/** Returns the text that the operator sees for a failed call. */
export function failureReason(error: unknown): string {
  if (isEngineFault(error)) return error.fault.reason
  return errorMessage(error)
}
