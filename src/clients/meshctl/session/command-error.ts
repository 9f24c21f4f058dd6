import { errorMessage, oneLine, type Problem } from '#mesh/base/mesh-error.ts'
import { ClientError, type ClientFault } from '../../api-client/client-error.ts'

/** The exit codes of meshctl. Scripts rely on them. */
export const exitCodes = {
  error: 1,
  usage: 2,
  notFound: 3,
  conflict: 4,
  unreachable: 5,
  notConverged: 6,
  rolledBack: 7,
  unhealthy: 8,
  interrupted: 130,
  closedOutput: 141,
} as const

export type ExitCode = (typeof exitCodes)[keyof typeof exitCodes]

/** The failure of a command: the message for the user, and the exit code. */
export class CommandError extends Error {
  override readonly name = 'CommandError'
  readonly exitCode: ExitCode
  readonly text: Problem

  constructor(exitCode: ExitCode, text: Problem) {
    super(text.what)
    this.exitCode = exitCode
    this.text = text
  }
}

/** Ends meshctl with the exit code of another program, and without a message. */
export class ExitStatus extends Error {
  override readonly name = 'ExitStatus'
  readonly exitCode: number

  constructor(exitCode: number) {
    super(`exit status ${exitCode}`)
    this.exitCode = exitCode
  }
}

/** Creates the error for a wrong command line (exit code 2). */
export const usageError = (what: string, hint?: string): CommandError =>
  new CommandError(exitCodes.usage, { what, hint })

/** Creates the error for a state that forbids the command (exit code 4). */
export const conflictError = (what: string, hint: string): CommandError =>
  new CommandError(exitCodes.conflict, { what, hint })

/** Creates the usage error for a malformed flag value. */
export const invalidValue = (flag: string, text: string, hint?: string): CommandError =>
  usageError(`invalid ${flag} ${JSON.stringify(text)}`, hint)

/** Creates the usage error for a file that cannot be read or written. */
export const fileError = (what: string, cause: unknown): CommandError =>
  new CommandError(exitCodes.usage, { what, why: toCommandError(cause).message })

/**
 * Converts any thrown value to a `CommandError`. API errors get the exit code that matches their
 * status.
 */
export function toCommandError(error: unknown): CommandError {
  if (error instanceof CommandError) return error
  if (error instanceof ClientError) return fromFault(error.fault)
  return new CommandError(exitCodes.error, { what: errorMessage(error) })
}

/** Formats an error as `error:`, `why:` and `try:` lines. */
export function formatError({ text }: CommandError): string {
  const { what, why, hint } = text
  const lines = [
    ...what.split('\nerror: ').map((line) => `error: ${oneLine(line)}`),
    ...labelled('why', why),
    ...labelled('try', hint),
  ]
  return `${lines.join('\n')}\n`
}

const labelled = (label: string, text: string | undefined): string[] =>
  text === undefined || text === '' ? [] : [`${label}: ${oneLine(text)}`]

function fromFault(fault: ClientFault): CommandError {
  if (fault.kind === 'unreachable') {
    return new CommandError(exitCodes.unreachable, {
      what: `cannot reach meshd at ${fault.host}`,
      why: fault.reason,
      hint: fault.hint,
    })
  }
  const { what, why, hint } = fault
  if (fault.code === 'api/unknown-endpoint') {
    return new CommandError(exitCodes.notFound, {
      what: 'the daemon does not know this request',
      why: what,
      hint: 'it may be older than meshctl; compare them with `meshctl version`, and upgrade it',
    })
  }
  return new CommandError(exitCodeOf(fault), { what, why, hint })
}

function exitCodeOf({ status, code }: Extract<ClientFault, { kind: 'refused' }>): ExitCode {
  if (status === 404) return exitCodes.notFound
  if (code === 'api/overtaken') return exitCodes.error
  // Swarm has other statuses for some conflicts, and the API keeps them.
  if (status === 409 || code === 'api/conflict' || code === 'api/out-of-sequence') {
    return exitCodes.conflict
  }
  return status === 503 ? exitCodes.unreachable : exitCodes.error
}
