// Runs the host's programs, with bounded output, and ends them with the daemon.

import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { addAbortListener, once } from 'node:events'
import type { Socket } from 'node:net'
import { Readable, type Writable } from 'node:stream'
import { afterRunning } from '#mesh/base/clock.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { channelFd, type JobProtections, type ProgramJob } from '../kernel/sandbox/program-job.ts'
import { syscallArchitectures } from '../kernel/sandbox/raw-syscall.ts'
import { pipeInBatches } from './batched-pipe.ts'
import { entryScripts } from './paths.ts'
import { systemClock } from './system-clock.ts'

/** How to run a program. */
export interface ProgramOptions {
  /** The program's environment variables besides `PATH` and `LC_ALL=C`. It inherits no others. */
  readonly env?: Readonly<Record<string, string>> | undefined
  readonly cwd?: string | undefined
  readonly timeoutMs?: number
  readonly signal?: AbortSignal | undefined
  readonly input?: readonly (Uint8Array | string)[] | Readable | undefined
  /** Gets the standard output, which is then not collected. A stream is not ended. */
  readonly output?: ((chunk: Buffer) => void) | Writable | undefined
  /** Also gets the error output, as it arrives. */
  readonly onErrors?: (text: string) => void
  /** Gets the other end of a socket that the program has as `channelFd`. It is closed when the program exits. */
  readonly onChannel?: ((channel: Socket) => void) | undefined
  /** More collected output than this stops the program. Default: 16 MiB. */
  readonly maxOutputBytes?: number | undefined
  /**
   * The program ends by itself within moments, as `nft` and `ip` do. It is started directly, which
   * saves a search and an `execve`, and is stopped by SIGKILL.
   */
  readonly isBrief?: boolean
  /** Confines a program that handles a task's files or another node's data. It must not be brief. */
  readonly job?: ProgramJob
  /** Kills the program if the daemon hangs or is suspended for this long. It must not be brief. */
  readonly maxDaemonPauseMs?: number | undefined
}

/** How a program ended. */
export interface ProgramExit {
  /** The exit code. Null if the program did not start, was stopped, or was ended by a signal. */
  readonly code: number | null
  /** Why the program did not run to its own end. Null if it did. */
  readonly cause: 'missing' | 'not-started' | 'timeout' | 'output-limit' | 'aborted' | null
  /**
   * How the program ended, as a phrase for messages, such as `ended with 1` or
   * `ended with SIGKILL`.
   */
  readonly ending: string
  readonly output: Buffer
  /** The first and the last 8 KiB of its error output, or the reason why it did not start. */
  readonly errors: string
}

const maxErrorPartLength = 8192
/**
 * Time from SIGINT to SIGKILL when a program is stopped. restic needs it to remove its lock from
 * the repository.
 */
const killDelayMs = 5000
const probeTimeoutMs = 5000

const searchPath = (): string => process.env['PATH'] ?? '/usr/local/bin:/usr/bin:/bin'

/** Returns `PATH`, with the system's sbin folders if it has its bin folder. A service manager may omit them. */
export const pathWithSbin = (): string =>
  /(?:^|:)(?:\/usr)?\/bin(?::|$)/.test(searchPath())
    ? `${searchPath()}:/usr/sbin:/sbin`
    : searchPath()

/** Returns the absolute path of a program, or null. It ignores the relative folders of `path`. */
export async function findProgram(name: string, path = searchPath()): Promise<string | null> {
  const { default: which } = await import('which')
  const found = await which(name, { path, all: true, nothrow: true })
  return found?.find((file) => file.startsWith('/')) ?? null
}

let setpriv: string | null = null

/**
 * Returns the words before a command that make the kernel interrupt it when the daemon ends. There are
 * none if `setpriv` is missing or lacks the option, as in BusyBox and in util-linux before 2.33.
 */
async function parentDeathPrefix(): Promise<string[]> {
  const path = setpriv === null ? await findProgram('setpriv') : null
  if (path !== null) {
    const help = await runProgram(path, ['--help'], { isBrief: true, timeoutMs: probeTimeoutMs })
    if (help.output.includes('--pdeathsig')) setpriv = path
  }
  return setpriv === null ? [] : [setpriv, '--pdeathsig', 'INT']
}

/** Returns the words before a command that confine it. There are none on a platform without the launcher. */
function launcherFor(job: ProgramJob | undefined): string[] {
  const isSupported = process.platform === 'linux' && syscallArchitectures.includes(process.arch)
  if (job === undefined || !isSupported) return []
  return [process.execPath, '--no-warnings', entryScripts.programLauncher, JSON.stringify(job)]
}

/**
 * Returns the environment that passes Node's compile cache on to the launcher. Without the cache,
 * the launcher of a checkout needs three times as long.
 */
function launcherVariables(): Record<string, string> {
  const cache = process.env['NODE_COMPILE_CACHE']
  return cache === undefined ? {} : { NODE_COMPILE_CACHE: cache }
}

let protections: JobProtections | null = null

/**
 * Returns what the launcher applies on this node, null if it does not work, or `unknown` if it was too
 * slow or could not be started. It keeps a success. Jobs use the launcher whatever the result is.
 */
export async function probeProtections(
  timeoutMs = probeTimeoutMs,
): Promise<JobProtections | 'unknown' | null> {
  const [node, ...args] = launcherFor({ access: 'copy' })
  if (node === undefined || protections !== null) return protections
  const options = { isBrief: true, timeoutMs, env: launcherVariables() }
  const { output, cause } = await runProgram(node, args, options)
  if (cause !== null) return 'unknown'
  return (protections = parseJsonObject(String(output)) as JobProtections | null)
}

/**
 * Runs a program, and resolves when it has ended, so that nothing writes later. Unless it is brief, it
 * has a process group of its own, and ends with the daemon where util-linux is installed.
 *
 * @throws Only the reason of `signal`, also after the program has ended.
 */
export async function runProgram(
  name: string,
  args: readonly string[],
  options: ProgramOptions = {},
): Promise<ProgramExit> {
  const { signal, cwd, onChannel, isBrief = false } = options
  const cache = options.job && launcherVariables()
  const env = { PATH: searchPath(), LC_ALL: 'C', ...cache, ...options.env }
  const path = isBrief ? name : await findProgram(name, env.PATH)
  const prefix = isBrief || path === null ? [] : await parentDeathPrefix()
  signal?.throwIfAborted()
  if (path === null) return notStarted('missing', `${name} is not installed`)

  const job = options.job && { ...options.job, ...(onChannel && { hasChannel: true }) }
  const [file = path, ...words] = [...prefix, ...launcherFor(job), path, ...args]
  const stdio = Array<'pipe'>(onChannel ? channelFd + 1 : 3).fill('pipe')
  let child: ChildProcessWithoutNullStreams
  try {
    child = spawn(file, words, { cwd, env, stdio, detached: !isBrief })
    // Such a child emits its error, and has no pipes if descriptors were lacking.
    if (child.pid === undefined) await once(child, 'spawn')
  } catch (error) {
    return notStarted('not-started', `cannot start ${name}: ${errorMessage(error)}`)
  }

  if (onChannel) {
    const channel = (child.stdio[channelFd] as Socket).on('error', () => {})
    child.once('exit', () => channel.destroy())
    onChannel(channel)
  }

  const { maxDaemonPauseMs } = options
  using _ = maxDaemonPauseMs === undefined ? null : startWatchdog(child.pid, maxDaemonPauseMs)
  const exit = await awaitExit(child, options)
  signal?.throwIfAborted()
  return exit
}

/** Kills the process group `$1` soon after its input has ended, or has been silent for `$0` seconds. */
const watchdogScript = `
[ "$(echo . | timeout "$0" head -c 1)" ] || exit
while [ "$(timeout "$0" head -c 1)" ]; do :; done
sleep 2; kill -KILL "-$1"`

/**
 * Starts a watchdog that kills a process group if this daemon stalls for `limitMs`. The watchdog is
 * a process of its own, because the timers of a daemon that hangs do not run.
 */
function startWatchdog(group: number | undefined, limitMs: number): Disposable {
  const args = ['-c', watchdogScript, String(limitMs / 1000), String(group)]
  const shell = spawn('/bin/sh', args, { env: { PATH: searchPath() }, detached: true })
  for (const emitter of [shell, shell.stdin]) emitter?.on('error', () => {})
  const stopFeeding = systemClock.every(limitMs / 5, () => void shell.stdin?.write('.'))
  return {
    [Symbol.dispose]() {
      stopFeeding()
      if (shell.exitCode === null) killGroup(shell.pid)
    },
  }
}

function notStarted(cause: ProgramExit['cause'], errors: string): ProgramExit {
  return { code: null, cause, ending: 'did not start', output: Buffer.alloc(0), errors }
}

/** Connects the input and output of a child, stops it at a limit, and waits for its end. */
async function awaitExit(
  child: ChildProcessWithoutNullStreams,
  {
    signal,
    timeoutMs,
    isBrief,
    input = [],
    output,
    onErrors,
    maxOutputBytes = 16 << 20,
  }: ProgramOptions,
): Promise<ProgramExit> {
  using scope = new DisposableStack()
  let cause: ProgramExit['cause'] = null
  let unpipe: (() => void) | undefined
  const stop = (reason: ProgramExit['cause']): void => {
    if (cause !== null) return
    cause = reason
    unpipe?.()
    child.stdout.removeAllListeners('data').resume()
    child.kill(isBrief ? 'SIGKILL' : 'SIGINT')
    if (!isBrief) scope.use(setTimeout(() => killGroup(child.pid), killDelayMs))
  }
  if (signal !== undefined) scope.use(addAbortListener(signal, () => stop('aborted')))
  if (timeoutMs !== undefined) {
    scope.defer(afterRunning(systemClock, timeoutMs, () => stop('timeout')))
  }

  let errors = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    onErrors?.(text)
    const all = errors + text
    const head = all.slice(0, maxErrorPartLength)
    const tail = all.slice(maxErrorPartLength).slice(-maxErrorPartLength)
    errors = head + tail
  })

  const chunks: Buffer[] = []
  let bytes = 0
  const collect = (chunk: Buffer): void => {
    if ((bytes += chunk.length) > maxOutputBytes) stop('output-limit')
    else chunks.push(chunk)
  }
  if (typeof output !== 'object') child.stdout.on('data', output ?? collect)
  else unpipe = pipeInBatches(child.stdout as Socket, output, { end: false })

  // A program may end without reading its input, and a signal may be refused.
  for (const emitter of [child.stdin, child]) emitter.on('error', () => {})
  if (input instanceof Readable) input.pipe(child.stdin)
  else {
    for (const chunk of input) child.stdin.write(chunk)
    child.stdin.end()
  }

  await new Promise((resolve) => child.once('close', resolve))
  const code = cause === null ? child.exitCode : null
  const ending = `ended with ${child.signalCode ?? child.exitCode}`
  return { code, cause, ending, output: Buffer.concat(chunks), errors }
}

/** Kills the process group that `pid` leads. A child that could not be spawned has no `pid`. */
export function killGroup(pid: number | undefined): void {
  try {
    if (pid !== undefined) process.kill(-pid, 'SIGKILL')
  } catch {
    // The group has ended.
  }
}
