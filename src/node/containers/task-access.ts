import type { Socket } from 'node:net'
import type { Readable, Writable } from 'node:stream'
import type { LogFrame } from '#model/formats/log-frames.ts'
import type { ExecSpec, PathStat, TerminalSize } from '#wire/task-session/protocol.ts'

/**
 * Runs commands in a running task, and connects to its ports. The methods fail with an
 * `EngineFault`, which is `engine/no-such-container` once the task has ended.
 */
export interface TaskAccess {
  /** Starts a command beside the task's own. It is ended when `signal` aborts. */
  exec(spec: ExecSpec, signal: AbortSignal): Promise<TaskCommand>
  /** Connects to a TCP port of the task. The socket allows half-close. */
  connect(port: number): Promise<Socket>
  /** Absent if the task has the files of the host. */
  readonly files?: TaskFiles
}

/** The files of a task's container, which need not run. Each call ends when its signal aborts. */
export interface TaskFiles {
  /** Describes a path, without following a link. Null if there is nothing. */
  stat(path: string, signal: AbortSignal): Promise<PathStat | null>
  /** Returns the tar archive of a path. */
  read(path: string, signal: AbortSignal): Promise<Readable>
  /** Extracts a tar archive into a folder. */
  write(folder: string, archive: Readable, signal: AbortSignal): Promise<void>
}

/** The way into a container that has not started. */
export interface CreatedAccess extends TaskAccess {
  /** Connects to the container's own command, which runs once the container is started. */
  attach(spec: Pick<ExecSpec, 'Terminal'>, signal: AbortSignal): Promise<TaskCommand>
}

/** A command that runs in a task. */
export interface TaskCommand {
  /**
   * The command's standard input. Ending the stream ends that input. It discards what the command
   * no longer reads.
   */
  readonly stdin: Writable
  /**
   * The command's output, as frames of `stdout` and `stderr`. With a terminal, everything is on
   * `stdout`.
   */
  readonly output: AsyncIterable<LogFrame>
  resize(size: TerminalSize): Promise<void>
  /**
   * Returns the command's exit code. Call it after the output has ended. 126 means that the command
   * cannot be run, and 127 that it was not found.
   */
  exitCode(): Promise<number>
}
