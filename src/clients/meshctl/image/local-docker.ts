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
  readonly input?: string | undefined
  readonly env?: Readonly<Record<string, string>>
  /**
   * Whether docker's messages are passed on to standard error. Otherwise only a failure shows the
   * last messages.
   */
  readonly isVerbose?: boolean
}

const maxMessageLength = 2000

const chosenContexts = new WeakMap<CliIo, Promise<string>>()

/**
 * Returns the Docker context in which to run `docker`: the current context, or `default` if that
 * leads to meshd. The default context follows DOCKER_HOST.
 */
async function chooseContext(io: CliIo): Promise<string> {
  if (io.env['DOCKER_HOST']) return 'default'
  const query = async (...args: string[]): Promise<string> =>
    (await spawnDocker(io, { args, failure: 'cannot read the Docker context' }, text)).trim()
  const current = await query('context', 'inspect', '--format', '{{.Name}}')
  if (current === 'default') return current
  // If it does not respond, the next call says so. Another engine may have an older image of the same name.
  const platform = await query('version', '--format', '{{.Server.Platform.Name}}').catch(() => '')
  return platform === 'meshd' ? 'default' : current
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
  const context = await chosenContexts.getOrInsertComputed(io, chooseContext)
  const engine = io.env['DOCKER_HOST'] || `the Docker context ${context}`
  const hint = `this used ${engine}; if that is the wrong engine, set DOCKER_CONTEXT or DOCKER_HOST`
  return spawnDocker(io, { ...call, hint, env: { ...call.env, DOCKER_CONTEXT: context } }, consume)
}

/**
 * Runs `docker`, and passes its standard output to `consume`. Unlike `runDocker`, it leaves the
 * choice of the engine to `docker`.
 */
export async function spawnDocker<T>(
  io: CliIo,
  { args, failure, hint, input, env, isVerbose = false }: DockerCall & { readonly hint?: string },
  consume: (output: Readable) => Promise<T>,
): Promise<T> {
  const environment = { ...io.env, ...env }
  // BuildKit draws its progress only on a terminal.
  const stderr = isVerbose && io.isTerminal ? 'inherit' : 'pipe'
  const child = spawn('docker', args, { env: environment, stdio: ['pipe', 'pipe', stderr] })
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
  // A command that fails also truncates its output, and its own message is the better one.
  const hasStopped = await consumed.then(
    () => false,
    () => !output.readableEnded && child.kill(),
  )
  output.destroy()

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

/** What `docker image inspect` prints. `Id` is the config's digest, except with the containerd store. */
export interface LocalImage {
  readonly Id: string
  readonly Os: string
  readonly Architecture: string
  readonly RootFS: { readonly Layers?: readonly string[] }
}

/**
 * Runs `docker image inspect` for an image of the local engine.
 *
 * @throws CommandError if the engine lacks the image.
 */
export async function inspectLocalImage(io: CliIo, name: string): Promise<LocalImage> {
  const failure = `cannot read the image ${name}`
  const call = { args: ['image', 'inspect', '--format', '{{json .}}', '--', name], failure }
  return JSON.parse(await runDocker(io, call, text)) as LocalImage
}
