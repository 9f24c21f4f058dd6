import type { Scheme } from '#platform/io/byte-stream.ts'
import { isAuthority } from '../message/authority.ts'
import {
  ascii,
  isQueryByte,
  isTargetByte,
  isTokenByte,
  latin1,
  slash,
  space,
} from '../message/char-classes.ts'
import { field } from '../message/known-headers.ts'
import type { Framing, RequestHead } from '../message/message.ts'
import { ConnectionOptions, ListCursor } from './connection-options.ts'
import { parseFraming } from './framing.ts'
import { HeadParser, type HeadProgress } from './head-parser.ts'
import { readUpgrade } from './upgrade.ts'

/** The status with which to reject a request head, or 0 if it is valid. */
export type HeadErrorStatus = 0 | 400 | 417 | 431 | 501 | 505

const versionPrefix = ascii('http/1.')
const protocolPrefix = ascii('http/')
const methods = {
  connect: ascii('connect'),
  trace: ascii('trace'),
  options: ascii('options'),
  head: ascii('head'),
}
/** The methods whose requests may be repeated safely (RFC 9110 §9.2.2, RFC 10008), in lower case. */
const idempotentMethods = ['get', 'head', 'put', 'delete', 'options', 'trace', 'query'].map(ascii)
const schemePrefixes = { http: ascii('http://'), https: ascii('https://') }
/** The start of a HEAD request. The reply to it has no body, even if the request is invalid. */
const headPrefix = ascii('head ')
const continueToken = ascii('100-continue')
const trailersToken = ascii('trailers')
const versionLength = 8

/** Parses and validates an HTTP/1.x request head (RFC 9112 §3). It is reused for each request. */
export class RequestParser implements RequestHead {
  readonly fields = new HeadParser()
  readonly connection = new ConnectionOptions()
  errorStatus: HeadErrorStatus = 0
  minorVersion = 1
  isHead = false
  isIdempotent = false
  framing: Framing = 'none'
  methodFrom = 0
  methodTo = 0
  targetFrom = 0
  targetTo = 0
  hostFrom = 0
  hostTo = 0
  wantsKeepAlive = false
  upgrade = ''
  expectsContinue = false
  acceptsTrailers = false
  maxForwards: number | null = null
  readonly #cursor = new ListCursor()
  #isStartRead = false
  #scheme: Scheme = 'http'

  /**
   * Starts a new head of at most `maxBytes`.
   *
   * @param scheme - The connection's scheme. An absolute target with another one is invalid.
   */
  begin(maxBytes: number, scheme: Scheme): void {
    this.fields.begin(maxBytes)
    this.#scheme = scheme
    this.errorStatus = 0
    this.isHead = false
    this.#isStartRead = false
  }

  /**
   * Continues to parse the head, and validates it. After `invalid` or `too-large`, `errorStatus`
   * holds the status to respond with.
   */
  parse(bytes: Uint8Array, from: number, to: number): HeadProgress {
    const progress = this.fields.parse(bytes, from, to)
    if (progress === 'invalid') return this.#fail(400)
    if (progress === 'too-large') return this.#fail(431)
    // Check the start line at once, because a client of another protocol may never send a second
    // line.
    const errorStatus = this.#readStartLineOnce()
    if (errorStatus !== 0) return this.#fail(errorStatus)
    if (progress === 'incomplete') return progress
    const fieldsStatus = this.#readFields()
    return fieldsStatus === 0 ? progress : this.#fail(fieldsStatus)
  }

  /** The request line of an invalid head, for the access log. Empty if it is incomplete. */
  get startLine(): string {
    const { bytes, base, startFrom, startTo } = this.fields
    return latin1(bytes, base + startFrom, base + startTo)
  }

  isHopByHop(index: number): boolean {
    return this.connection.listsField(this.fields, index)
  }

  #fail(errorStatus: HeadErrorStatus): HeadProgress {
    const { fields } = this
    const from = fields.base + fields.startFrom
    const isUpperCase = fields.bytes[from] === 0x48
    this.isHead = isUpperCase && fields.equalsIgnoreCase(from, from + headPrefix.length, headPrefix)
    this.errorStatus = errorStatus
    return errorStatus === 431 ? 'too-large' : 'invalid'
  }

  #readStartLineOnce(): HeadErrorStatus {
    if (this.#isStartRead || this.fields.startTo === 0) return 0
    this.#isStartRead = true
    const { fields } = this
    const to = fields.base + fields.startTo
    let at = fields.base + fields.startFrom
    // Lower case is rejected: `head` is not HEAD (RFC 9110 §9.1), but some servers treat it so.
    while (isTokenByte[fields.bytes[at] ?? 0] === 1 && !isLowerCase(fields.bytes[at] ?? 0)) at++
    const methodLength = at - fields.base - fields.startFrom
    if (methodLength === 0 || fields.bytes[at] !== space) return 400
    const targetFrom = ++at
    while (isTargetByte[fields.bytes[at] ?? 0] === 1) at++
    if (fields.bytes[at] !== space) at = skipQuery(fields.bytes, targetFrom, at)
    if (at === targetFrom || fields.bytes[at] !== space) return 400
    return this.#readVersion(at + 1, to)
  }

  #readVersion(from: number, to: number): HeadErrorStatus {
    const { fields } = this
    const isUpperCase = fields.bytes[from] === 0x48
    if (!isUpperCase || to - from !== versionLength) return 400
    if (!fields.equalsIgnoreCase(from, from + protocolPrefix.length, protocolPrefix)) return 400
    const digit = (fields.bytes[to - 1] ?? 0) - 0x30
    if (digit < 0 || digit > 9) return 400
    if (!fields.equalsIgnoreCase(from, to - 1, versionPrefix)) return 505
    if (digit > 1) return 505
    this.minorVersion = digit
    return 0
  }

  #readFields(): HeadErrorStatus {
    const { fields } = this
    this.#locateStartLine()
    if (!this.connection.read(fields) || this.connection.hasInvalidElement) return 400
    const framing = parseFraming(fields, this.minorVersion)
    if (framing === 'invalid') return 400
    if (framing === 'unknown-coding') return 501
    this.framing = framing === 'undeclared' ? 'none' : framing
    this.wantsKeepAlive =
      !this.connection.hasClose && (this.minorVersion === 1 || this.connection.hasKeepAlive)
    return this.#readTarget() || this.#readOptions()
  }

  /**
   * Finds the positions of the method and the target. It runs when the head is complete, because a
   * partial head moves to another buffer.
   */
  #locateStartLine(): void {
    const { fields } = this
    this.methodFrom = fields.base + fields.startFrom
    let at = this.methodFrom
    while (fields.bytes[at] !== space) at++
    this.methodTo = at
    this.targetFrom = at + 1
    this.targetTo = fields.base + fields.startTo - versionLength - 1
    this.isHead = this.#isMethod(methods.head)
    this.isIdempotent = this.#isAnyOf(idempotentMethods)
  }

  #isMethod(method: Uint8Array): boolean {
    return this.fields.equalsIgnoreCase(this.methodFrom, this.methodTo, method)
  }

  #isAnyOf(candidates: readonly Uint8Array[]): boolean {
    for (const method of candidates) if (this.#isMethod(method)) return true
    return false
  }

  /**
   * Validates the Host field and the request target. It accepts origin form, absolute form, and `*`
   * with OPTIONS (RFC 9112 §3.2). CONNECT is not supported.
   */
  #readTarget(): HeadErrorStatus {
    const { fields } = this
    const hostStatus = this.#readHost()
    if (hostStatus !== 0) return hostStatus
    if (this.#isMethod(methods.connect)) return 501
    const first = fields.bytes[this.targetFrom]
    if (first === slash) return 0
    const isAsterisk = first === 0x2a && this.targetTo - this.targetFrom === 1
    if (isAsterisk) return this.#isMethod(methods.options) ? 0 : 400
    return this.#readAbsolute()
  }

  /** Splits an absolute target into authority and path. The authority overrides the Host field. */
  #readAbsolute(): HeadErrorStatus {
    const { fields } = this
    const prefix = schemePrefixes[this.#scheme]
    const schemeTo = this.targetFrom + prefix.length
    if (schemeTo >= this.targetTo || !fields.equalsIgnoreCase(this.targetFrom, schemeTo, prefix)) {
      return 400
    }
    let at = schemeTo
    while (at < this.targetTo && fields.bytes[at] !== slash && fields.bytes[at] !== 0x3f) at++
    this.hostFrom = schemeTo
    this.hostTo = at
    this.targetFrom = at
    return isAuthority(fields.bytes, schemeTo, at) ? 0 : 400
  }

  #readHost(): HeadErrorStatus {
    const { fields } = this
    this.hostFrom = 0
    this.hostTo = 0
    let count = 0
    for (let index = 0; index < fields.fieldCount; index++) {
      if (fields.code(index) !== field.host) continue
      count += 1
      this.hostFrom = fields.valueFrom(index)
      this.hostTo = fields.valueTo(index)
    }
    if (count > 1 || (count === 0 && this.minorVersion === 1)) return 400
    return count === 0 || isAuthority(fields.bytes, this.hostFrom, this.hostTo) ? 0 : 400
  }

  #readOptions(): HeadErrorStatus {
    const { fields } = this
    this.expectsContinue = false
    this.acceptsTrailers = false
    this.maxForwards = null
    const hasOptions =
      fields.has(field.expect) || fields.has(field.te) || fields.has(field.maxForwards)
    for (let index = 0; hasOptions && index < fields.fieldCount; index++) {
      const errorStatus = this.#readOption(index)
      if (errorStatus !== 0) return errorStatus
    }
    const hasBody = this.framing !== 'none' && this.framing !== 0
    this.upgrade = this.connection.hasUpgrade && this.minorVersion === 1 ? readUpgrade(fields) : ''
    this.expectsContinue &&= this.minorVersion === 1 && hasBody
    return 0
  }

  #readOption(index: number): HeadErrorStatus {
    const { fields } = this
    switch (fields.code(index)) {
      case field.expect:
        this.expectsContinue = fields.valueEquals(index, continueToken)
        return this.expectsContinue || this.minorVersion === 0 ? 0 : 417
      case field.te:
        this.acceptsTrailers ||= this.#hasTrailers(index)
        return 0
      case field.maxForwards:
        return this.#readMaxForwards(index)
      default:
        return 0
    }
  }

  #hasTrailers(index: number): boolean {
    this.#cursor.start(this.fields, index)
    while (this.#cursor.next()) {
      if (this.fields.equalsIgnoreCase(this.#cursor.from, this.#cursor.to, trailersToken)) {
        return true
      }
    }
    return false
  }

  #readMaxForwards(index: number): HeadErrorStatus {
    const isCounted = this.#isMethod(methods.options) || this.#isMethod(methods.trace)
    if (!isCounted) return 0
    const from = this.fields.valueFrom(index)
    const digits = latin1(this.fields.bytes, from, this.fields.valueTo(index))
    if (!/^\d{1,9}$/.test(digits)) return 400
    this.maxForwards = Number(digits)
    return 0
  }
}

/** Returns the end of the target if `from` is in its query, and otherwise `from`. */
function skipQuery(bytes: Uint8Array, targetFrom: number, from: number): number {
  if (!bytes.subarray(targetFrom, from).includes(0x3f)) return from
  let at = from
  while (isQueryByte[bytes[at] ?? 0] === 1) at++
  return at
}

const isLowerCase = (byte: number): boolean => byte >= 0x61 && byte <= 0x7a
