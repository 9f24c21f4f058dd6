/** A bug in meshd itself. It is never caught, so it ends the process. */
export class InvariantError extends Error {
  override readonly name = 'InvariantError'
}

/**
 * Checks an invariant.
 *
 * @throws InvariantError with `message` if `condition` is false.
 */
export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new InvariantError(message)
}

/**
 * Marks the default case of an exhaustive switch. A new member of the union fails to compile here.
 *
 * @throws InvariantError always.
 */
export function unreachable(value: never): never {
  throw new InvariantError(`unreachable: ${JSON.stringify(value)}`)
}
