// Runs the `docker` command against the engine that builds and holds the operator's images.
import { spawn } from 'node:child_process'
import type { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'

/** One call of `docker`. */
export interface DockerCall {
  readonly args: readonly string[]
  /** What it means if the command fails. */
  readonly failure: string
  readonly input?: string | undefined
  readonly env?: Readonly<Record<string, string>>
  /** Passes its messages on to standard error. Otherwise only a failure shows the last ones. */
  readonly isVerbose?: boolean
}

const maxMessageLength = 2000

/**
 * Runs `docker`, and passes its standard output to `consume`.
 *
 * @throws CommandError if it cannot be started or fails, or else the error of `consume`.
 */
export async function runDocker<T>(
  io: CliIo,
  { args, failure, input, env, isVerbose = false }: DockerCall,
  consume: (output: Readable) => Promise<T>,
): Promise<T> {
  // Docker's current context may be the cluster. The default one follows DOCKER_HOST.
  const environment = { ...io.env, ...env, DOCKER_CONTEXT: 'default' }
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
    const hint = "install Docker's command line, which builds and exports the images"
    throw new CommandError(exitCodes.error, {
      what: 'cannot run docker',
      why: status.message,
      hint,
    })
  }
  if (status === 0 || hasStopped) return consumed
  const why = messages.trim() || `docker ${args[0]} ended with status ${status}`
  throw new CommandError(exitCodes.error, { what: failure, why })
}

/** What `docker image inspect` prints. `Id` is the config's digest, except with the containerd store. */
export interface LocalImage {
  readonly Id: string
  readonly Os: string
  readonly Architecture: string
  readonly RootFS: { readonly Layers?: readonly string[] }
}

/** @throws CommandError if the engine lacks the image. */
export async function inspectLocalImage(io: CliIo, name: string): Promise<LocalImage> {
  const failure = `cannot read the image ${name} from ${io.env['DOCKER_HOST'] || 'the default engine'}`
  const call = { args: ['image', 'inspect', '--format', '{{json .}}', '--', name], failure }
  return JSON.parse(await runDocker(io, call, text)) as LocalImage
}
