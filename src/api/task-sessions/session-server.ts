// Serves the HTTP/2 requests of one task session, on the task's node.
import { performServerHandshake, type ServerHttp2Stream } from 'node:http2'
import type { Socket } from 'node:net'
import { once } from 'node:events'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import * as z from 'zod'
import { causeOf, describeFault } from '#mesh/base/mesh-error.ts'
import type { TaskAccess, TaskCommand, TaskFiles } from '#node/containers/task-access.ts'
import { isEngineFault, isUnreachable } from '#node/containers/engine-fault.ts'
import { encodeFrameHeader } from '#model/formats/log-frames.ts'
import { advise, sessionRemedies } from '#model/remedies.ts'
import { toNodeError } from '#model/node-errors.ts'
import { inBatches, writeInBatch } from '#platform/runtime/batched-pipe.ts'
import { countBufferGarbage } from '#platform/runtime/buffer-garbage.ts'
import { joinStream, superviseSession } from '#wire/task-session/link.ts'
import {
  errorTrailer,
  exitCodeTrailer,
  sessionOptions,
  completeTrailer,
  failureOf,
  type ExecSpec,
  type SessionPurpose,
} from '#wire/task-session/protocol.ts'
import { ApiError, badRequest, notImplemented, unavailable } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import type { ApiDeps } from '../server/deps.ts'
import { parseJsonBody, readLimited } from '../server/request-body.ts'
import { notRunning } from './running-task.ts'

/** What a session may reach. */
interface SessionTarget {
  readonly access: TaskAccess
  /** The task's full name. */
  readonly name: string
  readonly purpose: SessionPurpose
}

const maxBodyBytes = 1024 * 1024
const cells = z.int().min(1).max(65_535)
const sizeSchema = z.object({ Height: cells, Width: cells })
const word = z.string().refine((text) => !text.includes('\0'), 'must not contain a NUL byte')
const specSchema: z.ZodType<ExecSpec> = z.object({
  Cmd: z.array(word).min(1),
  Env: z.array(word),
  User: word,
  WorkingDir: word,
  AttachStdin: z.boolean(),
  Terminal: sizeSchema.nullable().default(null),
})

/** Serves an upgraded connection until it closes. */
export function serveSession(
  socket: Socket,
  { access, name, purpose }: SessionTarget,
  { clock }: Pick<ApiDeps, 'clock'>,
): void {
  const session = performServerHandshake(socket, sessionOptions)
  superviseSession(session, socket, clock)
  const what = `${failureOf(purpose)} task ${name}`
  let command: Promise<TaskCommand> | null = null

  async function handle(stream: ServerHttp2Stream, path: string | undefined): Promise<void> {
    if (purpose === 'files') return serveFiles(stream, access.files, path ?? '')
    if (typeof purpose === 'number' && path === '/connect') {
      const upstream = await access.connect(purpose)
      respond(stream, 200)
      return joinStream(stream, upstream)
    }
    if (typeof purpose === 'string' && command === null && path === '/start') {
      const closed = new AbortController()
      stream.once('close', () => closed.abort())
      command = readJson(stream, specSchema).then((spec) => access.exec(spec, closed.signal))
      return sendOutput(stream, await command, closed.signal)
    }
    if (command !== null && path === '/stdin') return void stream.pipe((await command).stdin)
    if (command !== null && path === '/resize') {
      await (await command).resize(await readJson(stream, sizeSchema))
      return respond(stream, 204)
    }
    throw badRequest('this session does not allow the request')
  }

  session.on('stream', (stream, headers) => {
    stream.on('error', () => {})
    handle(stream, headers[':path']).catch((error: unknown) => {
      if (stream.headersSent || stream.destroyed) return void stream.destroy(error as Error)
      const { status, ...parts } = toApiError(error, what).body
      respond(stream, status)
      stream.unpipe().resume().end(JSON.stringify(parts))
    })
  })
}

async function serveFiles(
  stream: ServerHttp2Stream,
  files: TaskFiles | undefined,
  url: string,
): Promise<void> {
  if (files === undefined) throw notImplemented('the process runtime has no files of its own')
  const { pathname, searchParams } = new URL(url, 'http://task')
  const path = decode(word.min(1), searchParams.get('path'), 'path')
  const closed = new AbortController()
  stream.once('close', () => closed.abort())

  let body: Readable | readonly string[] = []
  if (pathname === '/stat') body = [JSON.stringify(await files.stat(path, closed.signal))]
  else if (pathname === '/read') body = await files.read(path, closed.signal)
  else if (pathname === '/write') await files.write(path, stream, closed.signal)
  else throw badRequest('this session does not allow the request')

  respond(stream, 200, true)
  stream.once('wantTrailers', () => stream.sendTrailers({ [completeTrailer]: '1' }))
  await pipeline(body, inBatches(stream.resume()))
}

/** Converts a failure to reach a task, or to run a command in it, to an API error. */
export function toApiError(error: unknown, what: string): ApiError {
  if (error instanceof ApiError) return error
  if (isEngineFault(error) && error.fault.code === 'engine/no-such-container') {
    return notRunning(`${what}: it is not running`)
  }
  const { why, hint } = causeOf(error)
  if (isUnreachable(error)) {
    const { body } = unavailable(what, `the engine of its node does not respond (${why})`)
    return new ApiError({ ...body, ...advise(sessionRemedies.runDoctor) })
  }
  const advice = { ...(hint && { hint }), ...advise(toNodeError(error).remedy) }
  return new ApiError({ status: 502, code: 'api/task-failed', what, why, ...advice })
}

function respond(stream: ServerHttp2Stream, status: number, waitForTrailers = false): void {
  if (!stream.destroyed && !stream.closed) {
    stream.respond({ ':status': status }, { waitForTrailers })
  }
}

const readJson = async <T>(stream: ServerHttp2Stream, schema: z.ZodType<T>): Promise<T> =>
  decode(schema, parseJsonBody(await readLimited(stream, maxBodyBytes)), 'request')

/** @param signal - Aborts when the stream closes. */
async function sendOutput(
  stream: ServerHttp2Stream,
  command: TaskCommand,
  signal: AbortSignal,
): Promise<void> {
  respond(stream, 200, true)
  for await (const frame of command.output) {
    signal.throwIfAborted()
    countBufferGarbage(frame.message.length)
    // The header must not leave before its message has joined a batch.
    stream.cork()
    stream.write(encodeFrameHeader(frame))
    const hasRoom = writeInBatch(stream, frame.message)
    stream.uncork()
    if (!hasRoom) await once(stream, 'drain', { signal })
  }

  const trailers = await command.exitCode().then(
    (code) => ({ [exitCodeTrailer]: code }),
    (error: unknown) => ({ [errorTrailer]: encodeURIComponent(describeFault(error)) }),
  )
  stream.once('wantTrailers', () => stream.sendTrailers(trailers)).end()
}
