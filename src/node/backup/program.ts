// Runs the programs that backups need, with bounded time and output.

import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { access, constants } from 'node:fs/promises'
import { join } from 'node:path'
import type { Writable } from 'node:stream'
import { MeshError } from '#mesh/base/mesh-error.ts'

const debianPackages = {
  restic: 'restic',
  rclone: 'rclone',
  ssh: 'openssh-client',
  'ssh-keyscan': 'openssh-client',
} as const

/** A program that a node may lack. */
export type BackupProgram = keyof typeof debianPackages

/** How to start a program. It inherits no other variable than `PATH`. */
export interface StartOptions {
  readonly env?: Readonly<Record<string, string>>
  readonly cwd?: string | undefined
}

/** How to run a program to its end. */
export interface ProgramOptions extends StartOptions {
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
  readonly input?: readonly Uint8Array[] | undefined
  /** Gets the standard output. A function ends the program by returning false. A stream stays open. */
  readonly onOutput: ((chunk: Buffer) => boolean) | Writable
}

/** How a program ended. */
export interface ProgramExit {
  /** Null if a signal ended it. */
  readonly code: number | null
  readonly isTimedOut: boolean
  /** The end of its error output. */
  readonly errors: string
}

const maxErrorLength = 8192
/** After SIGINT, restic needs time to remove its lock from the repository. */
const killDelayMs = 5000

const searchPath = (): string => process.env['PATH'] ?? '/usr/local/bin:/usr/bin:/bin'

async function findProgram(name: string): Promise<string | null> {
  for (const folder of searchPath().split(':')) {
    const path = join(folder, name)
    const isFound = await access(path, constants.X_OK).then(
      () => true,
      () => false,
    )
    if (isFound && folder.startsWith('/')) return path
  }
  return null
}

/**
 * Returns the path of a program.
 *
 * @throws MeshError `backup/program-missing`.
 */
export async function requireProgram(name: BackupProgram): Promise<string> {
  const path = await findProgram(name)
  if (path !== null) return path
  const reason = `${name} is not installed on this node; run: apt-get install ${debianPackages[name]}`
  throw new MeshError({ code: 'backup/program-missing', reason })
}

/**
 * Starts a program in a process group of its own. Where util-linux is installed, the program ends
 * with the daemon, so that it never works beside that of the next daemon.
 *
 * @throws MeshError `backup/program-missing`, or `backup/failed` if no process can be started.
 */
async function startProgram(
  name: BackupProgram,
  args: readonly string[],
  { env, cwd }: StartOptions = {},
): Promise<ChildProcessWithoutNullStreams> {
  const path = await requireProgram(name)
  const setpriv = await findProgram('setpriv')
  const prefix = setpriv === null ? [] : ['--pdeathsig', 'INT', path]
  const options = { cwd, env: { PATH: searchPath(), LC_ALL: 'C', ...env }, detached: true }
  const child = spawn(setpriv ?? path, [...prefix, ...args], options)
  const failed = new Promise<Error>((resolve) => child.on('error', resolve))
  if (child.pid === undefined) {
    const reason = `cannot start ${name}: ${(await failed).message}`
    throw new MeshError({ code: 'backup/failed', reason })
  }
  child.stdin.on('error', () => {})
  return child
}

/** Interrupts a program, and kills its process group if that does not end it. */
function stopProgram(child: ChildProcessWithoutNullStreams): void {
  if (child.killed || child.pid === undefined) return
  const group = -child.pid
  child.kill('SIGINT')
  const timer = setTimeout(() => {
    try {
      process.kill(group, 'SIGKILL')
    } catch {
      // The group has ended.
    }
  }, killDelayMs).unref()
  child.once('close', () => clearTimeout(timer))
}

/**
 * Runs a program, and resolves when it has ended, also after an abort.
 *
 * @throws As `startProgram`, or the reason of `signal`.
 */
export async function runToEnd(
  name: BackupProgram,
  args: readonly string[],
  options: ProgramOptions,
): Promise<ProgramExit> {
  const { signal, input = [], onOutput } = options
  signal?.throwIfAborted()
  const child = await startProgram(name, args, options)
  const stop = (): void => {
    stopProgram(child)
    child.stdout.unpipe().resume()
  }
  let isTimedOut = false
  const timer = setTimeout(() => {
    isTimedOut = true
    stop()
  }, options.timeoutMs)
  if (signal?.aborted) stop()
  signal?.addEventListener('abort', stop)
  let errors = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    errors = (errors + text).slice(-maxErrorLength)
  })
  if (typeof onOutput === 'function') {
    child.stdout.on('data', (chunk: Buffer) => {
      if (!child.killed && !onOutput(chunk)) stop()
    })
  } else child.stdout.pipe(onOutput, { end: false })
  for (const chunk of input) child.stdin.write(chunk)
  child.stdin.end()
  const code = await new Promise<number | null>((resolve) => child.once('close', resolve))
  clearTimeout(timer)
  signal?.removeEventListener('abort', stop)
  signal?.throwIfAborted()
  return { code: child.killed ? null : code, isTimedOut, errors }
}
