import type { IncomingMessage } from 'node:http'
import { maxPortsPerService } from '../../model/port-list.ts'
import { badRequest, complain, type ApiError } from './api-error.ts'
import { bulkOf } from './json-limits.ts'

const bodyLimitBytes = 10 * 1024 * 1024
/** A body that is too big is read on to here and thrown away, so that its sender gets to read why. */
const discardLimitBytes = 64 * 1024 * 1024
const tooManyPortsHint = `a service can publish at most ${maxPortsPerService} ports: use a smaller range`
const depthLimit = 64
/** More than any spec needs that the table takes; a million keep a leader from its followers. */
const entriesLimit = 30_000

/** The whole body as JSON. Whatever is wrong with it becomes an `ApiError`. */
export async function readJson(req: IncomingMessage): Promise<unknown> {
  const body = await readBody(req)
  refuseBulk(body)
  const text = body.toString('utf8')
  if (text.trim() === '') throw badRequest('the request has no body', 'this call expects JSON')
  const value = parseJson(text)
  if (hasProto(value)) throw badRequest('a key cannot be called __proto__')
  return value
}

/** Before the parser: it alone would take seconds, and the stack of whoever walks its result. */
function refuseBulk(body: Buffer): void {
  const { entries, depth, fullest } = bulkOf(body, depthLimit)
  if (depth > depthLimit) {
    throw badRequest(`the JSON of the request is nested over ${depthLimit} levels deep`)
  }
  if (entries <= entriesLimit) return
  throw badRequest(
    `the JSON of the request has ${entries} entries, the limit is ${entriesLimit}`,
    `${fullest.key || 'one list or object'} alone has ${fullest.entries}`,
    fullest.key === 'Ports' ? tooManyPortsHint : 'keep data in the image or a volume',
  )
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (error) {
    throw badRequest('the request body is not JSON', (error as Error).message)
  }
}

export async function readBody(req: IncomingMessage, limitBytes = bodyLimitBytes): Promise<Buffer> {
  if (Number(req.headers['content-length'] ?? 0) > discardLimitBytes) throw tooLarge(limitBytes)
  const chunks: Buffer[] = []
  let length = 0
  for await (const chunk of req.iterator({ destroyOnReturn: false })) {
    const bytes = chunk as Buffer
    length += bytes.length
    if (length <= limitBytes) chunks.push(bytes)
    if (length > discardLimitBytes) break
  }
  if (length > limitBytes) throw tooLarge(limitBytes)
  return Buffer.concat(chunks)
}

const tooLarge = (limitBytes: number): ApiError =>
  complain({
    status: 413,
    code: 'api/too-large',
    what: `the request body is larger than ${limitBytes / 1024 / 1024} MB`,
    hint: 'send large data to a volume or a registry, not through the API',
  })

/** Libraries drop this key without a word, and what is ignored must be refused. */
function hasProto(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false
  return Object.hasOwn(value, '__proto__') || Object.values(value).some(hasProto)
}
