// Joins programs to streams: a server by its standard input and output, and a client by the pipe
// program, which it starts in place of ssh or rclone.
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import type { Duplex } from 'node:stream'
import * as z from 'zod'
import type { ProgramJob } from '#platform/kernel/sandbox/program-job.ts'
import { countBufferGarbage } from '#platform/runtime/buffer-garbage.ts'
import { entryScripts, productFiles } from '#platform/runtime/paths.ts'
import { runProgram, type ProgramOptions } from '#platform/runtime/run-program.ts'
import { temporaryPrefix } from '#platform/runtime/temporary-folders.ts'

/** A private unix socket, and the command line that connects to it. */
export interface ProgramPipe extends AsyncDisposable {
  /** For `rsync -e` and restic's `-o rclone.program=`. Both split it at spaces outside quotes. */
  readonly command: string
  /** What a confined client needs to start the pipe program, which it can then do once. */
  readonly job: Required<Pick<ProgramJob, 'socket' | 'execute'>>
  /** The latest rejection of `connect`, or failure of a stream. The client itself sees only that its input ends. */
  readonly error: unknown
  /** Aborts if a stream ends before its client does. */
  readonly cut: AbortSignal
}

const maxHeaderLength = 64 * 1024
const maxConnections = 8
const maxErrorLength = 2000

/**
 * Opens a pipe. Disposal ends its streams.
 *
 * @param connect - Called for each start of the pipe program, with the arguments that the client has
 *   appended to `command`.
 */
export async function openPipe(
  connect: (args: readonly string[]) => Promise<Duplex>,
): Promise<ProgramPipe> {
  const folder = await mkdtemp(temporaryPrefix('pipe'))
  const path = join(folder, 'socket')
  const clients = new Set<Socket>()
  let error: unknown = null
  const cut = new AbortController()

  const server = createServer({ allowHalfOpen: true }, (client) => {
    clients.add(client.once('close', () => clients.delete(client)))
    client.on('error', () => client.destroy())
    readArguments(client)
      .then(connect)
      .then((stream) => stream.once('error', (cause) => (error = cause)))
      .then((stream) => joinStreams(client, stream, cut))
      .catch((cause: unknown) => {
        // A confined client has a connection also if it fails before it starts the pipe program.
        if (client.bytesRead > 0) error = cause
        client.destroy()
      })
  })
  server.maxConnections = maxConnections
  await once(server.listen(path), 'listening')

  const words = [process.execPath, '--no-warnings', entryScripts.pipe, path]
  return {
    command: words.map((word) => (/\s/.test(word) ? `"${word}"` : word)).join(' '),
    job: { socket: path, execute: [process.execPath, ...productFiles] },
    cut: cut.signal,
    get error() {
      return error
    },
    async [Symbol.asyncDispose]() {
      server.close()
      for (const client of clients) client.destroy()
      await rm(folder, { recursive: true, force: true })
    },
  }
}

/**
 * Reads the arguments with which the pipe program was started. The pipe program sends one line of
 * JSON, and more only after it has received one byte.
 */
function readArguments(client: Socket): Promise<string[]> {
  const line = new Promise<string>((resolve, reject) => {
    const chunks: Buffer[] = []
    const onData = (chunk: Buffer): void => {
      chunks.push(chunk)
      if (client.bytesRead > maxHeaderLength) client.destroy()
      if (chunk.at(-1) !== 0x0a) return
      client.off('data', onData).pause()
      resolve(Buffer.concat(chunks).toString())
    }
    client.on('data', onData).once('close', () => reject(new Error('the pipe program has ended')))
  })
  return line.then((text) => z.array(z.string()).parse(JSON.parse(text)))
}

function joinStreams(client: Socket, stream: Duplex, cut: AbortController): void {
  const onEnd = (): void => {
    const hasClientEnded = client.destroyed || client.readableEnded
    if (!hasClientEnded) cut.abort()
  }
  stream.once('end', onEnd).once('close', onEnd)
  if (stream.destroyed) onEnd()
  if (client.destroyed || stream.destroyed) {
    client.destroy()
    stream.destroy()
    return
  }

  client.write('\n')
  client.once('close', () => stream.destroy())
  stream.once('close', () => client.destroySoon())
  client.pipe(stream).pipe(client)
  client.on('data', (chunk: Buffer) => countBufferGarbage(chunk.length))
}

/**
 * Runs a program with `stream` as its standard input and output. It is stopped if the stream closes.
 *
 * @returns Null if it exited with 0, and otherwise the end of its error output. It never rejects.
 */
export async function serveProgram(
  stream: Duplex,
  program: string,
  args: readonly string[],
  options: Pick<ProgramOptions, 'cwd' | 'env' | 'job' | 'onErrors'> = {},
): Promise<string | null> {
  const closed = new AbortController()
  if (stream.destroyed) closed.abort()
  stream.once('close', () => closed.abort())
  const joined = { ...options, input: stream, output: stream, signal: closed.signal }
  const exit = await runProgram(program, args, joined).catch(() => null)
  if (exit === null) return `the stream closed before ${program} ended`
  // Input that the program did not read is discarded, so that the peer's end arrives.
  if (exit.cause === null) stream.unpipe().resume().end()
  else stream.destroy()
  if (exit.code === 0) return null
  return exit.errors.slice(-maxErrorLength).trim() || `${program} ${exit.ending}`
}
