// Joins programs to streams: a server by its standard input and output, and a client by the pipe
// program, which it starts in place of ssh or rclone.
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { channelFd } from '#platform/kernel/sandbox/program-job.ts'
import { pipeInBatches } from '#platform/runtime/batched-pipe.ts'
import { runProgram, type ProgramOptions } from '#platform/runtime/run-program.ts'

/**
 * The pipe program. It sends its arguments as one line over the channel that it inherits, and then copies
 * until either direction ends. It exits with 1 if a read or a write fails. It has no keys and chooses no
 * destination.
 */
const pipeScript = [
  // restic 0.18 kills a program that closes its error output, so descriptor 5 keeps that open.
  'exec 4<&0 5>&2 2>/dev/null',
  `echo "$*" >&${channelFd}`,
  `cat <&${channelFd} 2>&5 & reader=$!`,
  // The writer reports through the reader: SIGTERM, or 143, for the end of its input, and SIGKILL for a failure.
  `{ cat <&4 >&${channelFd} && kill $reader || kill -KILL $reader; } >&- 5>&- & exec <&- >&-`,
  'wait $reader || [ $? = 143 ] || { echo "the pipe to meshd has failed" >&5; exit 1; }',
].join('; ')

/** For `rsync -e` and restic's `-o rclone.program=`. Both split it at spaces outside quotes. */
export const pipeCommand = `/bin/sh -c '${pipeScript}' sh`

/** The daemon's end of the pipe program, for one run of a client. */
export interface ProgramPipe {
  /** The `onChannel` of the client's run. The stream ends with that run. */
  readonly onChannel: NonNullable<ProgramOptions['onChannel']>
  /** The rejection of `connect`, or the failure of the stream. The client itself sees only that its input ends. */
  readonly error: unknown
  /** Aborts if the stream ends before its client does. */
  readonly cut: AbortSignal
}

const maxHeaderLength = 64 * 1024
const maxErrorLength = 2000

/**
 * Creates a pipe.
 *
 * @param connect - Called when the client starts the pipe program, with the words that it has appended
 *   to `pipeCommand`.
 */
export function createPipe(connect: (args: readonly string[]) => Promise<Duplex>): ProgramPipe {
  let error: unknown = null
  const cut = new AbortController()
  return {
    onChannel(client) {
      readArguments(client)
        .then(connect)
        .then((stream) => stream.once('error', (cause) => (error = cause)))
        .then((stream) => joinStreams(client, stream, cut))
        .catch((cause: unknown) => {
          // A client may fail before it starts the pipe program.
          if (client.bytesRead > 0) error = cause
          client.destroy()
        })
    },
    cut: cut.signal,
    get error() {
      return error
    },
  }
}

/** Reads the first line of the pipe program, and leaves the rest in the paused `client`. */
function readArguments(client: Socket): Promise<string[]> {
  return new Promise((resolve, reject) => {
    let line = ''
    const onData = (chunk: Buffer): void => {
      const end = chunk.indexOf('\n')
      line += chunk.toString('latin1', 0, end < 0 ? undefined : end)
      if (line.length > maxHeaderLength) return void client.destroy()
      if (end < 0) return
      client.off('data', onData).pause()
      client.unshift(chunk.subarray(end + 1))
      resolve(line.split(' '))
    }
    client.on('data', onData).once('close', () => reject(new Error('the pipe program has ended')))
  })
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

  client.once('close', () => stream.destroy())
  stream.once('close', () => client.destroySoon())
  pipeInBatches(client, stream)
  stream.pipe(client)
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
