// Passes the requests of restic's REST protocol to rclone, for a manager's proxy and for a store. It confirms
// an upload only when the file is on the disk, because restic then lists that data, or deletes its former copy.
import { randomBytes } from 'node:crypto'
import { performServerHandshake } from 'node:http2'
import type { ClientHttp2Stream, IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2'
import { Writable, type Duplex } from 'node:stream'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { countBufferGarbage } from '#platform/runtime/buffer-garbage.ts'
import {
  commitFile,
  commitRemoval,
  uploadSuffix,
  type DurableFolder,
  type ListedFile,
  type StoredFile,
} from './durable-folder.ts'
import {
  listingType,
  responseOf,
  sessionOptions,
  widenWindow,
  type TargetSession,
} from './target-session.ts'

const batchBytes = 512 * 1024
const filePattern = /^\/(?:config|(?:data|index|snapshots|locks|keys)\/[\da-f]{64})$/
const listingPattern = /^\/(?:data|index|snapshots|locks|keys)\/$/
/** Matches the missing file for which restic asks first, to see whether its rclone has started. */
const probePattern = /^\/file-\d+$/

/**
 * Serves HTTP/2 on a stream between nodes, and destroys the stream when the session ends.
 *
 * @param onError - Gets the reason why `handle` has rejected. The client gets the status 502.
 */
export function serveRequests(
  stream: Duplex,
  handle: (request: ServerHttp2Stream, head: IncomingHttpHeaders) => Promise<unknown>,
  onError: (reason: string) => void,
): void {
  const end = (): void => void stream.destroy()
  const start = (): void => {
    if (stream.destroyed || stream.readableEnded) return end()
    const session = performServerHandshake(stream, sessionOptions).on('error', () => {})
    // A stream between nodes stays half open after its end, and HTTP/2 does not notice.
    stream.once('end', end).once('close', () => session.destroy())
    widenWindow(session.once('close', end))
    session.on('stream', (request, head) => {
      request.on('error', () => {})
      handle(request, head).catch((error: unknown) => {
        onError(describeFault(error))
        respondEmpty(request, 502)
      })
    })
  }
  // HTTP/2 takes over the socket, which must have no write pending. It has just been given the 101 response.
  stream.write('', () => setImmediate(start))
}

/**
 * Passes one request on, and starts to pass its response back.
 *
 * @returns The status of the response, or 0 if rclone gave none.
 * @throws If a file cannot be flushed.
 */
export async function relayRequest(
  request: ServerHttp2Stream,
  head: IncomingHttpHeaders,
  session: TargetSession,
): Promise<number> {
  const { ':method': method = '', ':path': path = '' } = head
  const folder = filePattern.test(path) ? session.folder : undefined
  const isUpload = method === 'POST'
  const suffix = folder && isUpload ? `-${randomBytes(6).toString('hex')}${uploadSuffix}` : ''
  const file = path.slice(1).replace(/^data\/(..)/, 'data/$1/$1')
  const discard = async (): Promise<void> => {
    if (isUpload) await folder?.remove(file + suffix).catch(() => {})
  }
  const fail = async (error: unknown): Promise<never> => {
    await discard()
    folder?.onError?.(describeFault(error))
    throw error
  }

  // A store serves what a backup or a restore needs. To start rclone costs more than a small backup, and a
  // second HTTP/2 hop to it would double the CPU time of a large one.
  if (isUpload && folder?.local && head['content-length']) {
    await folder.local.write(file + suffix, request, Number(head['content-length'])).catch(fail)
    await commitFile(folder, file + suffix, file).catch(fail)
    respondEmpty(request, 200)
    return 200
  }
  const served = await serveLocally(request, head, session.folder, file).catch(fail)
  if (served !== null) return served

  const fields = pick(head, isUpload ? ['content-length'] : ['range'])
  const upstream = session.request(method, path + suffix, fields)
  // A request that is cut must not end like a complete one.
  request.once('close', () => upstream.destroy(new Error('the request was cancelled')))
  if (isUpload) upload(request, upstream)
  else request.resume()
  const response = await responseOf(upstream)
  const status = Number(response[':status'] ?? 0)

  if (folder && isUpload) {
    upstream.resume()
    await (status === 200 ? commitFile(folder, file + suffix, file).catch(fail) : discard())
  }
  if (folder && method === 'DELETE' && status === 200) await commitRemoval(folder, file).catch(fail)

  // rclone 1.60 reports a failed listing as 404, which restic would take for an empty folder.
  const isFailedListing = path.endsWith('/') && status !== 200
  if (!status || isFailedListing) respondEmpty(request, 502)
  else if (isUpload || method === 'DELETE') respondEmpty(request, status)
  else download(request, upstream, response, method)
  return status
}

/** The bytes of a file that a request asks for. `end` is the first that is not included. */
interface ByteRange {
  readonly start: number
  readonly end: number
  readonly isRequested: boolean
}

/** Reads a `Range` field as restic sends it. Null for any other, and unless the file has all of the range. */
function rangeOf(field: string | undefined, bytes: number): ByteRange | null {
  const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(field ?? 'bytes=0-') ?? []
  const start = Number(first)
  const end = last ? Number(last) + 1 : bytes
  return start < end && end <= bytes ? { start, end, isRequested: field !== undefined } : null
}

/**
 * Answers a read or the removal of a lock from a local folder, and returns the status. Null if rclone has to
 * answer, as for any other request, and for a file that cannot be opened or lacks the range.
 *
 * @throws If a file cannot be read to its end, or a removal cannot be flushed.
 */
async function serveLocally(
  request: ServerHttp2Stream,
  { ':method': method, ':path': path = '', range: rangeField }: IncomingHttpHeaders,
  folder: DurableFolder | undefined,
  file: string,
): Promise<number | null> {
  if (folder?.local === undefined) return null
  const { local } = folder

  if (method === 'GET' && probePattern.test(path)) {
    respondEmpty(request, 404)
    return 404
  }
  if (method === 'GET' && listingPattern.test(path)) {
    const files = await local.list(file.slice(0, -1)).catch(() => null)
    if (files !== null) respondListing(request, files)
    return files && 200
  }
  if (!filePattern.test(path)) return null

  if (method === 'DELETE' && file.startsWith('locks/')) {
    if ((await local.unlink(file).catch(() => null)) === null) return null
    await commitRemoval(folder, file)
    respondEmpty(request, 200)
    return 200
  }
  if (method !== 'GET' && method !== 'HEAD') return null

  await using stored = await local.open(file).catch(() => undefined)
  if (stored === null) {
    respondEmpty(request, 404)
    return 404
  }
  const range = stored && rangeOf(rangeField, stored.bytes)
  return stored && range ? await sendFile(request, stored, range) : null
}

/**
 * Responds with a part of a file, and returns the status.
 *
 * @throws If the file cannot be read.
 */
async function sendFile(
  request: ServerHttp2Stream,
  file: StoredFile,
  { start, end, isRequested }: ByteRange,
): Promise<number> {
  const status = isRequested ? 206 : 200
  if (request.destroyed || request.closed) return 0
  const range = isRequested && { 'content-range': `bytes ${start}-${end - 1}/${file.bytes}` }
  request.resume().respond({ ':status': status, 'content-length': end - start, ...range })
  // The response to HEAD has ended with its head.
  if (request.writableEnded) return status

  // A write may never call back after its stream has closed.
  let written = Promise.withResolvers<unknown>()
  request.once('close', () => written.resolve(null))
  const buffer = Buffer.allocUnsafeSlow(Math.min(batchBytes, end - start))
  for (let at = start; at < end;) {
    const data = await file.read(buffer.subarray(0, end - at), at)
    if (data.length === 0) throw new Error('a file has become shorter')
    if (request.destroyed || request.closed) return 0
    written = Promise.withResolvers()
    request.write(data, written.resolve)
    await written.promise
    at += data.length
    // HTTP/2 copies what it sends over a stream.
    countBufferGarbage(data.length)
  }
  request.end()
  return status
}

/** Starts to pass the response to a read back. If its body is cut, the client's stream is reset. */
function download(
  request: ServerHttp2Stream,
  upstream: ClientHttp2Stream,
  response: IncomingHttpHeaders,
  method: string,
): void {
  if (request.destroyed || request.closed) return
  const passed = pick(response, ['content-length', 'content-range', 'content-type'])
  request.respond({ ':status': Number(response[':status']), ...passed })

  const requireEnd = (): void => {
    if (!upstream.readableEnded) respondEmpty(request, 502)
  }
  if (method === 'HEAD') upstream.resume()
  else if (upstream.destroyed && !upstream.readableEnded) requireEnd()
  else upstream.once('close', requireEnd).pipe(request)
}

/**
 * Passes a body on in large batches, because each costs several system calls. It reuses one buffer: the
 * garbage collector frees buffers only in its slowest cycle.
 */
function upload(request: ServerHttp2Stream, upstream: ClientHttp2Stream): void {
  const batch = Buffer.allocUnsafeSlow(batchBytes)
  let bytes = 0
  const write = (chunk: Buffer, _: unknown, done: (error?: Error | null) => void): void => {
    const copied = chunk.copy(batch, bytes)
    if ((bytes += copied) < batchBytes) return done()
    bytes = 0
    upstream.write(batch, (error) => (error ? done(error) : write(chunk.subarray(copied), _, done)))
  }
  const final = (): void => {
    if (!request.closed) upstream.end(batch.subarray(0, bytes))
  }
  request.pipe(new Writable({ write, final }).on('error', () => {}))
}

const pick = (head: IncomingHttpHeaders, names: readonly string[]): IncomingHttpHeaders =>
  Object.fromEntries(Object.entries(head).filter(([name]) => names.includes(name)))

/** Responds with a listing of files. */
export function respondListing(request: ServerHttp2Stream, files: readonly ListedFile[]): void {
  if (request.destroyed || request.closed) return
  request.resume().respond({ ':status': 200, 'content-type': listingType })
  request.end(JSON.stringify(files))
}

/** Responds with `status`, or resets the stream if its response has begun. */
export function respondEmpty(request: ServerHttp2Stream, status: number): void {
  if (request.destroyed || request.closed) return
  if (request.headersSent) {
    return void request.destroy(new Error('the response was cut'))
  }
  request.unpipe().resume().respond({ ':status': status }, { endStream: true })
}
