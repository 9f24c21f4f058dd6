import { isFault, MeshError, type Fault, type FaultCode } from '#mesh/base/mesh-error.ts'

/** Why a `ContainerEngine` call failed. The code decides whether the agent retries the call. */
export interface EngineFault extends Fault {
  readonly code: Extract<FaultCode, `engine/${string}`>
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
export const isUnreachable = (error: unknown): boolean => isFault(error, 'engine/unreachable')

/** Whether the same call may succeed later without any change by the operator. */
export const isRetryable = (error: unknown): boolean =>
  isEngineFault(error) &&
  ['engine/registry-silent', 'engine/data-missing', 'engine/image-pruned'].includes(
    error.fault.code,
  )
