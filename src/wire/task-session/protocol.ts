// The protocol of `meshctl exec` and `meshctl port-forward`. A connection to the API is upgraded, and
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
