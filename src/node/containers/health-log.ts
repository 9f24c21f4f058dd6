// Reads the results of an engine's health checks, for the engine's verdict and for that of the early checks.
import { lastLineOf, type ContainerState } from './container-engine.ts'

/** Docker's default for the failed checks in a row that make a container unhealthy. */
export const defaultHealthRetries = 3

/** Returns the last line that the last health check has printed, as a field of `ContainerState`. */
export function lastHealthOutput(
  log: readonly { readonly Output: string }[] | undefined,
): Pick<ContainerState, 'healthOutput'> {
  const line = lastLineOf(log?.at(-1)?.Output ?? '')
  return line === null ? {} : { healthOutput: line }
}
