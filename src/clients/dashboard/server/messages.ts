// The JSON bodies of the dashboard's requests and responses. Errors have the shape of the API's.
import type { IncomingMessage, ServerResponse } from 'node:http'
import { constants, gzipSync } from 'node:zlib'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { ErrorResponse } from '#model/responses/system.ts'
import { ClientError } from '../../api-client/client-error.ts'

const maxBodyBytes = 1024
const minCompressedBytes = 1024

/** Creates an error with which the dashboard itself refuses a request. */
export const refusal = (status: number, code: string, what: string, why = '', hint = '') =>
  new ClientError({ kind: 'refused', status, code: `dashboard/${code}`, what, why, hint })

/**
 * Reads a JSON object of at most 1 KiB.
 *
 * @throws ClientError 400 for any other body.
 */
export async function readFields(req: IncomingMessage): Promise<Record<string, unknown>> {
  const isJson = /^application\/json\b/.test(req.headers['content-type'] ?? '')
  if (isJson && Number(req.headers['content-length']) <= maxBodyBytes) {
    const text = Buffer.concat((await req.toArray()) as Buffer[]).toString()
    const value = parseJsonObject(text)
    if (value !== null) return value
  }
  throw refusal(
    400,
    'bad-request',
    `the body must be a JSON object of at most ${maxBodyBytes} bytes`,
  )
}

/**
 * Sends a complete response. A large one is compressed, because a page polls the figures of all
 * services, and may do so through `ssh -L`.
 */
export function sendBody(
  res: ServerResponse,
  status: number,
  type: string,
  body: Uint8Array,
): void {
  const acceptsGzip = /\bgzip\b/.test(res.req.headers['accept-encoding'] ?? '')
  const isCompressed = acceptsGzip && body.length >= minCompressedBytes
  const sent = isCompressed ? gzipSync(body, { level: constants.Z_BEST_SPEED }) : body
  if (isCompressed) res.setHeader('content-encoding', 'gzip')
  res.writeHead(status, { 'content-type': type, 'content-length': sent.length }).end(sent)
}

/** Sends a complete JSON response. `replacer` is that of `JSON.stringify`. */
export function sendValue(
  res: ServerResponse,
  status: number,
  value: unknown,
  replacer?: (key: string, value: unknown) => unknown,
): void {
  sendBody(res, status, 'application/json', Buffer.from(JSON.stringify(value, replacer) ?? ''))
}

/** Sends an error, or cuts off a response that has begun. */
export function sendFailure(res: ServerResponse, error: unknown): void {
  if (res.headersSent) return void res.destroy()
  const { status, body } = describeFailure(error)
  sendValue(res, status, body)
}

/** Returns the response to an error. An unreachable cluster is a 502. */
export function describeFailure(error: unknown): { status: number; body: ErrorResponse } {
  const { status, code, what, why, hint } = describe(error)
  const message = why === '' ? what : `${what}: ${why}`
  return { status, body: { message, code, what, why, hint } }
}

function describe(error: unknown): Omit<ErrorResponse, 'message'> & { readonly status: number } {
  if (!(error instanceof ClientError)) {
    const why = error instanceof Error ? error.message : String(error)
    return { status: 500, code: 'dashboard/internal', what: 'the request failed', why, hint: '' }
  }
  if (error.fault.kind === 'refused') return error.fault
  const { host, reason: why } = error.fault
  const what = `cannot reach meshd at ${host}`
  return { status: 502, code: 'dashboard/unreachable', what, why, hint: '' }
}
