// Runs the `docker` command against the engine that builds and holds the operator's images.
import { spawn } from 'node:child_process'
import type { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'

/** One call of `docker`. */
export interface DockerCall {
  readonly args: readonly string[]
  /** The error message to show if the command fails. */
  readonly failure: string
  /** What to try if the command fails. `runDocker` otherwise names the engine. */
  readonly hint?: string
  readonly input?: string | undefined
  readonly env?: Readonly<Record<string, string>>
  /**
   * Whether docker's messages are passed on to standard error. Otherwise only a failure shows the
   * last messages.
   */
  readonly isVerbose?: boolean
  /** Ends the command, which then counts as failed. */
  readonly signal?: AbortSignal
  /** Whether the command runs without the terminal, so that Ctrl-C does not reach it. */
  readonly isDetached?: boolean
}

const maxMessageLength = 2000

/** A Docker context, and the address of its engine, such as `ssh://builder`. */
interface EngineContext {
  readonly name: string
  readonly host: string
}

const chosenContexts = new WeakMap<CliIo, Promise<EngineContext>>()

/**
 * Returns the Docker context in which to run `docker`: the current context, or `default` if that
 * leads to meshd. The default context follows DOCKER_HOST.
 */
async function chooseContext(io: CliIo): Promise<EngineContext> {
  const defaultContext = { name: 'default', host: io.env['DOCKER_HOST'] ?? '' }
  if (defaultContext.host !== '') return defaultContext

  const query = async (...args: string[]): Promise<string> =>
    (await spawnDocker(io, { args, failure: 'cannot read the Docker context' }, text)).trim()
  const format = '{{.Name}} {{.Endpoints.docker.Host}}'
  const [name = '', host = ''] = (await query('context', 'inspect', '--format', format)).split(' ')
  // Podman has no contexts, and prints nothing.
  if (name === 'default' || name === '') return defaultContext

  // If it does not respond, the next call says so. Another engine may have an older image of the same name.
  const platform = await query('version', '--format', '{{.Server.Platform.Name}}').catch(() => '')
  return platform === 'meshd' ? defaultContext : { name, host }
}

/**
 * Whether the engine is known to run on another machine: behind SSH, or in the virtual machine that
 * it needs outside Linux. An engine behind TCP may be on this machine.
 */
export async function isEngineRemote(io: CliIo): Promise<boolean> {
  const { host } = await chosenContexts.getOrInsertComputed(io, chooseContext)
  return process.platform !== 'linux' || host.startsWith('ssh://')
}

/**
 * Runs `docker`, and passes its standard output to `consume`.
 *
 * @throws CommandError if it cannot be started or fails, or else the error of `consume`.
 */
export async function runDocker<T>(
  io: CliIo,
  call: DockerCall,
  consume: (output: Readable) => Promise<T>,
): Promise<T> {
  const { name: context } = await chosenContexts.getOrInsertComputed(io, chooseContext)
  const engine = io.env['DOCKER_HOST'] || `the Docker context ${context}`
  const hint = `this used ${engine}; if that is the wrong engine, set DOCKER_CONTEXT or DOCKER_HOST`
  return spawnDocker(io, { hint, ...call, env: { ...call.env, DOCKER_CONTEXT: context } }, consume)
}

/**
 * Runs `docker`, and passes its standard output to `consume`. Unlike `runDocker`, it leaves the
 * choice of the engine to `docker`.
 */
export async function spawnDocker<T>(
  io: CliIo,
  call: DockerCall,
  consume: (output: Readable) => Promise<T>,
): Promise<T> {
  const { args, failure, hint, input, env, signal, isVerbose = false, isDetached = false } = call
  const environment = { ...io.env, ...env }
  // BuildKit draws its progress only on a terminal.
  const stderr = isVerbose && io.isTerminal ? 'inherit' : 'pipe'
  const child = spawn('docker', args, {
    env: environment,
    stdio: ['pipe', 'pipe', stderr],
    signal,
    // After SIGTERM, docker would still wait for its credential helper, which may be asking for a password.
    killSignal: 'SIGKILL',
    detached: isDetached,
  })
  const ended = new Promise<number | Error | null>((resolve) => {
    child.once('error', resolve).once('close', resolve)
  })
  child.stdin?.on('error', () => {}).end(input)

  let messages = ''
  child.stderr?.setEncoding('utf8').on('data', (chunk: string) => {
    if (isVerbose) io.err(chunk, 'raw')
    else messages = (messages + chunk).slice(-maxMessageLength)
  })

  const output = child.stdout as Readable
  const consumed = consume(output)
  // If `docker` is a script, its child outlives the kill, and would keep the output open.
  child.once('error', (error) => output.destroy(error))
  // A command that fails also truncates its output, and its own message is the better one.
  const hasStopped = await consumed.then(
    () => false,
    () => !output.readableEnded && child.kill(),
  )
  output.destroy()
  // The helper outlives docker, and would keep this pipe and meshctl open.
  if (signal?.aborted) child.stderr?.destroy()

  const status = await ended
  if (status instanceof Error) {
    throw new CommandError(exitCodes.error, {
      what: 'cannot run docker',
      why: status.message,
      hint: "install Docker's command line, which builds and exports the images",
    })
  }
  if (status === 0 || hasStopped) return consumed
  const why = messages.trim() || `docker ${args[0]} ended with status ${status}`
  throw new CommandError(exitCodes.error, { what: failure, why, ...(hint && { hint }) })
}
