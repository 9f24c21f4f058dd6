import type { Readable, Writable } from 'node:stream'
import { isNotFound } from '../../api-client/client-error.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import type { ApiNode, WriteResult } from '#model/responses/objects.ts'
import type { ListFilters } from '#model/responses/endpoints/requests.ts'
import {
  CommandError,
  exitCodes,
  formatError,
  invalidValue,
  toCommandError,
} from './command-error.ts'

/** The context of one command: the terminal, and the client for the selected daemon. */
export interface Session {
  readonly io: CliIo
  readonly client: MeshClient
}

/** What a command does. `rest` is its arguments and flags, as commander passes them. */
export type SessionAction<Rest extends unknown[]> = (
  session: Session,
  ...rest: Rest
) => Promise<void>

/** Turns a command into an action of commander that runs with a session. */
export type WithSession = <Rest extends unknown[]>(
  action: SessionAction<Rest>,
) => (...rest: Rest) => Promise<void>

/**
 * Parses repeated `--filter key=value` flags. Values of the same key are alternatives.
 *
 * @throws CommandError (usage) if a flag is malformed.
 */
export function parseFilterFlags(flags: readonly string[] = []): ListFilters {
  const filters: Record<string, string[]> = {}
  for (const flag of flags) {
    const separator = flag.indexOf('=')
    if (separator < 1) throw invalidValue('--filter', flag, 'write it as key=value')
    const key = flag.slice(0, separator).trim()
    filters[key] = [...(filters[key] ?? []), flag.slice(separator + 1).trim()]
  }
  return filters
}

/** Returns the name that the operator gave a node, or else its hostname. */
export const nodeName = (node: ApiNode): string => node.Spec.Name || node.Description.Hostname

/**
 * Runs `action` for every item, continuing after failures. It then prints all errors but the first,
 * and throws that one, which decides the exit code.
 */
export async function forEachItem<T>(
  items: readonly T[],
  session: Session,
  action: (item: T) => Promise<void>,
): Promise<void> {
  const failures: CommandError[] = []
  for (const item of items) {
    try {
      await action(item)
    } catch (error) {
      failures.push(toCommandError(error))
    }
  }
  const [first, ...others] = failures
  if (first === undefined) return
  for (const other of others) session.io.err(formatError(other))
  throw first
}

/** Removes each named object as `forEachItem` does, and prints the names of those that are gone. */
export const removeEach = (
  names: readonly string[],
  session: Session,
  remove: (name: string) => Promise<unknown>,
  { ignoresMissing = false } = {},
): Promise<void> =>
  forEachItem(names, session, async (name) => {
    try {
      await remove(name)
      session.io.out(`${name}\n`)
    } catch (error) {
      if (!ignoresMissing || !isNotFound(error)) throw error
    }
  })

/** Looks up each name as `forEachItem` does, and prints what it has found even if others fail. */
export async function inspectEach<T>(
  names: readonly string[],
  session: Session,
  find: (name: string) => Promise<T>,
  print: (found: readonly T[]) => Promise<void> | void,
): Promise<void> {
  const found: T[] = []
  try {
    await forEachItem(names, session, async (name) => void found.push(await find(name)))
  } finally {
    await print(found)
  }
}

/** Asks the operator a yes-or-no question, and returns whether the answer is yes. */
export const isConfirmed = async ({ io }: Pick<Session, 'io'>, prompt: string): Promise<boolean> =>
  /^y(es)?$/i.test((await io.readLine(`${prompt} [y/N] `)).trim())

/**
 * Asks the operator a yes-or-no question.
 *
 * @throws CommandError unless the operator agrees.
 */
export async function confirm({ io }: Pick<Session, 'io'>, prompt: string): Promise<void> {
  if (await isConfirmed({ io }, prompt)) return
  const hint = 'confirm with y, or add --yes'
  throw new CommandError(exitCodes.error, { what: 'nothing was changed', hint })
}

/** Prints the warnings of a response to standard error. */
export function printWarnings({ io }: Session, result: WriteResult | null): void {
  for (const warning of result?.Warnings ?? []) io.err(`warning: ${warning}\n`)
}

/** The terminal, the environment and the clock, which tests replace with fakes. */
export interface CliIo {
  /** Writes to standard output. With `raw`, control characters reach the terminal. */
  out(text: string, mode?: 'raw'): void
  err(text: string, mode?: 'raw'): void
  /** Reads one line from the terminal without echo, or from a pipe. */
  readSecret(prompt: string): Promise<string>
  /** Prints `prompt` to standard error, and reads one line. */
  readLine(prompt: string): Promise<string>
  /** Returns standard input. */
  input(): Readable
  /** Returns the stream behind `out` or `err`, for bytes and back-pressure. */
  output(name: 'stdout' | 'stderr'): Writable
  /**
   * After this call, the process ends as soon as a write to an output fails, as in `meshctl events | head`.
   * It is for commands that stream. Any other command runs to its end, so that its exit code is true.
   *
   * @param exitCode - The default is 0, which suits a stream that has no end and no result.
   */
  exitOnClosedOutput(exitCode?: number): void
  readonly env: Readonly<Record<string, string | undefined>>
  /** Whether standard output is a terminal. Progress bars are drawn only on a terminal. */
  readonly isTerminal: boolean
  readonly columns: number
  nowMs(): number
  /** Resolves after `ms`, or as soon as the user interrupts. */
  sleep(ms: number): Promise<void>
  /** After this call, Ctrl-C aborts the returned signal instead of killing the process. */
  watchInterrupt(): AbortSignal
}

/** Returns an action that imports its code when it runs. */
export const onDemand =
  <Rest extends unknown[]>(load: () => Promise<SessionAction<Rest>>): SessionAction<Rest> =>
  async (session, ...rest) =>
    (await load())(session, ...rest)
