// Reads request bodies within limits on size, nesting depth and number of entries.
import type { IncomingMessage } from 'node:http'
import type { Readable } from 'node:stream'
import { maxPortsPerService } from '#model/formats/port-list.ts'
import { ApiError, badRequest, tooLarge } from './api-error.ts'

const maxBodyBytes = 10 * 1024 * 1024
/**
 * An oversized body is read and discarded up to this size, so that the client gets to read the 413.
 */
const maxDiscardedBytes = 64 * 1024 * 1024
const tooManyPortsHint = `a service can publish at most ${maxPortsPerService} ports: use a smaller range`
const maxJsonDepth = 64
/**
 * Maximum number of array items and object fields in a request body. It is above any spec that fits
 * the catalog. A million entries would delay the leader's heartbeats.
 */
const maxJsonEntries = 30_000

/**
 * Reads and parses a JSON request body.
 *
 * @param maxEntries - Only a request with many specs needs more than the default.
 * @throws ApiError 413 if it is too large, or 400 if it is missing, malformed or too complex.
 */
export async function readJson(
  req: IncomingMessage,
  maxEntries = maxJsonEntries,
): Promise<unknown> {
  return parseJsonBody(await readBody(req), maxEntries)
}

/** Like `readJson`, for a body that was already read. */
export function parseJsonBody(body: Buffer, maxEntries = maxJsonEntries): unknown {
  checkJsonLimits(body, maxEntries)
  const text = body.toString('utf8')
  if (text.trim() === '') throw badRequest('the request has no body', 'this endpoint expects JSON')
  const value = parseJson(text)
  if (hasProtoKey(value)) throw badRequest('__proto__ is not allowed as a JSON key')
  return value
}

/**
 * Refuses a JSON body that is nested too deeply or has too many entries. It runs before parsing,
 * which could take seconds. Deep nesting would overflow the stack later.
 */
function checkJsonLimits(body: Buffer, maxEntries: number): void {
  const { entries, depth, largest } = measureJson(body, maxJsonDepth)
  if (depth > maxJsonDepth) {
    throw badRequest(`the request body is nested more than ${maxJsonDepth} levels deep`)
  }
  if (entries <= maxEntries) return
  throw badRequest(
    `the request body has ${entries} entries, the limit is ${maxEntries}`,
    `${largest.key || 'one list or object'} alone has ${largest.entries}`,
    largest.key === 'Ports'
      ? tooManyPortsHint
      : 'make that list shorter, or spread it over services',
  )
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (error) {
    // V8 quotes the text around the error, which may be a secret.
    const reason = (error as Error).message.replace(/, (?:\.{3})?".* is not valid JSON$/s, '')
    throw badRequest('the request body is not JSON', reason)
  }
}

/**
 * Reads a request body into memory.
 *
 * @throws ApiError 413 if it is larger than `maxBytes`.
 */
export async function readBody(req: IncomingMessage, maxBytes = maxBodyBytes): Promise<Buffer> {
  const maxReadBytes = Math.max(maxBytes, maxDiscardedBytes)
  if (Number(req.headers['content-length'] ?? 0) > maxReadBytes) throw bodyTooLarge(maxBytes)
  return readLimited(req, maxBytes, maxReadBytes)
}

/** Like `readBody`, for any stream. It discards an oversized one up to `maxReadBytes`. */
export async function readLimited(
  body: Readable,
  maxBytes: number,
  maxReadBytes = maxBytes,
): Promise<Buffer> {
  const chunks: Buffer[] = []
  let length = 0
  for await (const chunk of body.iterator({ destroyOnReturn: false })) {
    const bytes = chunk as Buffer
    length += bytes.length
    if (length <= maxBytes) chunks.push(bytes)
    if (length > maxReadBytes) break
  }
  if (length > maxBytes) throw bodyTooLarge(maxBytes)
  return Buffer.concat(chunks)
}

const bodyTooLarge = (maxBytes: number): ApiError =>
  tooLarge(
    `the request body is larger than ${maxBytes / 1024 / 1024} MB`,
    'send large data to a volume or a registry, not through the API',
  )

/**
 * Whether a JSON value has the key `__proto__` at any depth. Libraries silently drop this key, and
 * meshd rejects input that it would ignore.
 */
function hasProtoKey(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false
  return Object.hasOwn(value, '__proto__') || Object.values(value).some(hasProtoKey)
}

/** The cost of parsing a JSON text. Measuring it takes a few milliseconds per megabyte. */
export interface JsonComplexity {
  /** The total of array items and object fields. An empty array or object counts as one. */
  readonly entries: number
  readonly depth: number
  /** The array or object with the most entries. `key` is its field name, or '' if it has none. */
  readonly largest: { readonly key: string; readonly entries: number }
}

const openBracket = 0x5b
const closeBracket = 0x5d
const openBrace = 0x7b
const closeBrace = 0x7d
const comma = 0x2c
const quote = 0x22
const backslash = 0x5c

/**
 * Measures a JSON text without parsing it. The text may be malformed, since a parser also does work
 * before it finds an error. The scan stops once the nesting exceeds `maxDepth`.
 */
export function measureJson(json: Buffer, maxDepth: number): JsonComplexity {
  const open: { readonly at: number; entries: number }[] = []
  let largest = { at: 0, entries: 0 }
  let entries = 0
  let depth = 0
  for (let at = 0; at < json.length && depth <= maxDepth; at++) {
    const byte = json[at]
    if (byte === quote) at = endOfString(json, at)
    else if (byte === openBracket || byte === openBrace) {
      depth = Math.max(depth, open.push({ at, entries: 1 }))
      entries++
    } else if (byte === closeBracket || byte === closeBrace) open.pop()
    else if (byte === comma) {
      const enclosing = open.at(-1)
      entries++
      if (enclosing !== undefined && ++enclosing.entries > largest.entries) largest = enclosing
    }
  }
  const key = keyBefore(json, largest.at)
  return { entries, depth, largest: { key, entries: largest.entries } }
}

function endOfString(json: Buffer, start: number): number {
  let at = start + 1
  while (at < json.length && json[at] !== quote) at += json[at] === backslash ? 2 : 1
  return at
}

const maxKeyBytes = 100

function keyBefore(json: Buffer, at: number): string {
  const before = json.toString('utf8', Math.max(0, at - maxKeyBytes), at)
  return /"([^"\\]*)"\s*:\s*$/.exec(before)?.[1] ?? ''
}
