// The protocol of `meshctl exec`, `run`, `cp` and `port-forward`. A connection to the API is upgraded, and
// then carries HTTP/2 (RFC 9113) between meshctl and the task's node. README.md lists the requests.
import type { Settings } from 'node:http2'

/** The value of the `Upgrade` header. */
export const sessionProtocol = 'mesh-task/1'

/** The trailer of `POST /start` with the command's exit code. */
export const exitCodeTrailer = 'exit-code'

/**
 * The trailer that replaces `exitCodeTrailer` if the exit code is unknown. It holds the reason,
 * percent-encoded.
 */
export const errorTrailer = 'error'

/** The trailer that ends each answer about files. Without it, the answer was cut off. */
export const completeTrailer = 'complete'

/** What a session is for: a command beside the task's own, the command of a one-off, files, or the port with this number. */
export type SessionPurpose = 'exec' | 'attach' | 'files' | number

/** Returns the words before `task NAME` in the errors of a session. */
export function failureOf(purpose: SessionPurpose): string {
  if (typeof purpose === 'number') return 'cannot connect to'
  return purpose === 'files' ? 'cannot copy the files of' : 'cannot run the command in'
}

/** What a task has at a path. */
export interface PathStat {
  readonly Type: 'directory' | 'link' | 'file'
  /** The permission bits. */
  readonly Mode: number
  /** Of a link: the absolute path at which it ends. */
  readonly LinkTarget: string
}

/** The error code for a task that does not run, so that a client can look for its successor. */
export const notRunningCode = 'api/task-not-running'

/** The number of connections that one session forwards at a time. */
export const maxSessionStreams = 128

/** The bytes that each stream may have in flight, which is also what a slow reader makes it buffer. */
export const streamWindowBytes: number = 512 * 1024

/** The HTTP/2 options of both ends. `maxSessionMemory` is in MB, and covers all streams. */
export const sessionOptions: { readonly maxSessionMemory: number; readonly settings: Settings } = {
  maxSessionMemory: 128,
  settings: { initialWindowSize: streamWindowBytes, maxConcurrentStreams: maxSessionStreams },
}

/** The size of a terminal in characters. */
export interface TerminalSize {
  readonly Height: number
  readonly Width: number
}

/** The body of `POST /start`. The fields are those of Docker's `ExecConfig`. */
export interface ExecSpec {
  readonly Cmd: readonly string[]
  /** Changes to the task's environment: `NAME=value`, or `NAME` to unset a variable. */
  readonly Env: readonly string[]
  /**
   * The user who runs the command. Empty selects the task's user, and an empty `WorkingDir` the
   * task's directory.
   */
  readonly User: string
  readonly WorkingDir: string
  readonly AttachStdin: boolean
  /** The initial size of the command's terminal, or null for no terminal. */
  readonly Terminal: TerminalSize | null
}
