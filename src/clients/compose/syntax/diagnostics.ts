// Errors and warnings about Compose files, with their position.
import type { SourcePosition } from '#model/formats/yaml-tree.ts'

export type { SourcePosition }

/** An error or a warning. It never quotes the value of a variable, which may be a password. */
export interface Diagnostic extends SourcePosition {
  readonly message: string
  /** Marks the warnings that a caller treats apart. */
  readonly kind?: 'unset-variable' | 'difference' | 'dot-env'
}

/**
 * Thrown for an invalid value in a Compose file, to end the reading of that value.
 * `Diagnostics.attempt` catches it.
 */
export class InvalidValueError extends Error {
  override readonly name = 'InvalidValueError'
  readonly at: SourcePosition

  constructor(at: SourcePosition, message: string) {
    super(message)
    this.at = at
  }
}

/** Throws an `InvalidValueError` for the value at a position. */
export function reject(at: SourcePosition, message: string): never {
  throw new InvalidValueError(at, message)
}

/** Collects errors and warnings. An anchor that is used many times is reported once. */
export class Diagnostics {
  readonly #errors = new Map<string, Diagnostic>()
  readonly #warnings = new Map<string, Diagnostic>()

  readonly #omitsDifferences: boolean

  constructor({ omitsDifferences = false } = {}) {
    this.#omitsDifferences = omitsDifferences
  }

  get errors(): readonly Diagnostic[] {
    return inFileOrder(this.#errors)
  }

  get warnings(): readonly Diagnostic[] {
    return inFileOrder(this.#warnings)
  }

  get hasErrors(): boolean {
    return this.#errors.size > 0
  }

  error(at: SourcePosition, message: string): void {
    add(this.#errors, at, message)
  }

  warn(at: SourcePosition, message: string, kind?: Diagnostic['kind']): void {
    add(this.#warnings, at, message, kind)
  }

  /** Warns of a value that `docker stack` accepts with another meaning. */
  warnOfDifference(
    at: SourcePosition,
    message: string,
    kind: Diagnostic['kind'] = 'difference',
  ): void {
    if (this.#omitsDifferences) return
    this.warn(at, `${message}; choose with --compat swarm or compose`, kind)
  }

  /** Runs `read`. If that rejects a value, it records the error and returns undefined. */
  attempt<T>(read: () => T): T | undefined {
    try {
      return read()
    } catch (error) {
      if (!(error instanceof InvalidValueError)) throw error
      this.error(error.at, error.message)
      return undefined
    }
  }
}

function add(
  to: Map<string, Diagnostic>,
  at: SourcePosition,
  message: string,
  kind?: Diagnostic['kind'],
): void {
  const { file, line, key } = at
  const id = [file, line, key.split('.').at(-1), message].join('\n')
  if (!to.has(id)) to.set(id, { file, line, key, message, ...(kind && { kind }) })
}

const inFileOrder = (diagnostics: ReadonlyMap<string, Diagnostic>): Diagnostic[] =>
  [...Map.groupBy(diagnostics.values(), ({ file }) => file).values()].flatMap((group) =>
    group.toSorted((left, right) => left.line - right.line),
  )

/** Formats as `file:line: key: message`, with the file relative to `directory` if it is below it. */
export function formatDiagnostic({ file, line, key, message }: Diagnostic, directory = ''): string {
  const path = file.startsWith(`${directory}/`) ? file.slice(directory.length + 1) : file
  return [line === 0 ? path : `${path}:${line}`, key, message].filter(Boolean).join(': ')
}
