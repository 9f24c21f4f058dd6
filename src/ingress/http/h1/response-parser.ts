import { ascii, isTokenByte, space } from '../message/char-classes.ts'
import { field } from '../message/known-headers.ts'
import type { Framing, ResponseHead } from '../message/message.ts'
import { ConnectionOptions, ListCursor } from './connection-options.ts'
import { ResponseFraming } from './framing.ts'
import { HeadParser, type HeadProgress } from './head-parser.ts'
import { readUpgrade } from './upgrade.ts'

const protocolPrefix = ascii('http/')
const versionLength = 8
const timeoutPrefix = ascii('timeout=')

/**
 * Parses the head of a task's response (RFC 9112 §4). It tolerates the mistakes that Traefik does,
 * because their owners often cannot repair them. It is reused for each response.
 */
export class ResponseParser implements ResponseHead {
  readonly fields = new HeadParser('tolerant')
  readonly connection = new ConnectionOptions()
  minorVersion = 1
  status = 0
  framing: Framing = 'none'
  reasonFrom = 0
  reasonTo = 0
  /** Whether the server allows another request on this connection. */
  isKeepAlive = false
  upgrade = ''
  /** The server's idle timeout, from `Keep-Alive: timeout=`. Null if absent. */
  keepAliveSeconds: number | null = null
  /** After `invalid` or `too-large`: the reason, for the log. */
  error = ''
  readonly #cursor = new ListCursor()
  readonly #declared = new ResponseFraming()
  #isForHeadRequest = false
  #isKnownVersion = true

  /**
   * Starts a new head of at most `maxBytes`.
   *
   * @param isForHeadRequest - If true, the response has no body, whatever its fields declare.
   */
  begin(maxBytes: number, isForHeadRequest: boolean): void {
    this.fields.begin(maxBytes)
    this.#isForHeadRequest = isForHeadRequest
  }

  parse(bytes: Uint8Array, from: number, to: number): HeadProgress {
    const progress = this.fields.parse(bytes, from, to)
    if (progress === 'incomplete') return progress
    this.error = this.#validate(progress)
    return progress === 'complete' && this.error !== '' ? 'invalid' : progress
  }

  isHopByHop(index: number): boolean {
    if (this.fields.code(index) === field.contentLength) return index !== this.#declared.lengthAt
    return this.connection.listsField(this.fields, index)
  }

  get isInterim(): boolean {
    return this.status < 200 && this.status !== 101
  }

  /** Returns the reason why the head is invalid, or the empty string. */
  #validate(progress: HeadProgress): string {
    if (progress === 'too-large') {
      return 'the response head exceeds max-header-size or has too many fields'
    }
    if (progress === 'invalid') return 'the response is not HTTP/1.x, or a header line is malformed'
    if (!this.#readStatus()) return 'the status line has no HTTP version or no status'
    return this.#readFields() ? '' : 'invalid Content-Length, Transfer-Encoding or Connection'
  }

  #readStatus(): boolean {
    const { fields } = this
    const from = fields.base + fields.startFrom
    const to = fields.base + fields.startTo
    let digitsFrom = from + versionLength
    if (digitsFrom >= to || fields.bytes[digitsFrom] !== space) return false
    while (fields.bytes[digitsFrom] === space) digitsFrom++
    if (digitsFrom + 3 > to || !this.#readVersion(from)) return false
    this.status = 0
    for (let at = digitsFrom; at < digitsFrom + 3; at++) {
      const digit = (fields.bytes[at] ?? 0) - 0x30
      if (digit < 0 || digit > 9) return false
      this.status = this.status * 10 + digit
    }
    this.reasonFrom = digitsFrom + 3
    this.reasonTo = fields.hasInvalidReason ? this.reasonFrom : to
    const hasSpace = fields.bytes[this.reasonFrom] === space
    return (this.reasonFrom === to || hasSpace) && this.status >= 100
  }

  /**
   * Reads the HTTP version of the status line, and returns whether it is well-formed. An unknown
   * version, such as one copied from an HTTP/2 response, is read as the nearest 1.x.
   */
  #readVersion(from: number): boolean {
    const { fields } = this
    const at = from + protocolPrefix.length
    // The protocol name is case-sensitive, but the comparison is not.
    if (fields.bytes[from] !== 0x48 || !fields.equalsIgnoreCase(from, at, protocolPrefix)) {
      return false
    }
    const major = (fields.bytes[at] ?? 0) - 0x30
    const minor = (fields.bytes[at + 2] ?? 0) - 0x30
    this.minorVersion = 10 * major + minor <= 10 ? 0 : 1
    this.#isKnownVersion = major === 1 && minor <= 1
    const areDigits = major >= 0 && major <= 9 && minor >= 0 && minor <= 9
    return areDigits && fields.bytes[at + 1] === 0x2e
  }

  #readFields(): boolean {
    if (!this.connection.read(this.fields)) return false
    const declared = this.#declared.parse(this.fields, this.minorVersion)
    // Do not guess the framing, because the next hop might guess differently.
    if (declared === 'invalid' || declared === 'unknown-coding') return false

    const { status } = this
    const isBodiless = this.#isForHeadRequest || status < 200 || status === 204 || status === 304
    if (isBodiless) this.framing = 'none'
    else this.framing = declared === 'undeclared' ? 'until-close' : declared
    this.#readOptions()

    // The body that such a response announces may still arrive, and pass for the next response.
    const announcesBody = status === 204 && declared !== 'undeclared' && declared !== 0
    const { connection } = this
    const isDoubtful = this.#declared.isDoubtful || announcesBody || connection.hasInvalidElement
    const isStatusLineValid = this.#isKnownVersion && !this.fields.hasInvalidReason
    const wantsKeepAlive =
      !connection.hasClose && (this.minorVersion === 1 || connection.hasKeepAlive)
    this.isKeepAlive =
      this.framing !== 'until-close' && !isDoubtful && isStatusLineValid && wantsKeepAlive
    return true
  }

  #readOptions(): void {
    this.keepAliveSeconds = null
    const hasKeepAlive = this.fields.has(field.keepAlive)
    for (let index = 0; hasKeepAlive && index < this.fields.fieldCount; index++) {
      if (this.fields.code(index) === field.keepAlive) this.#readKeepAlive(index)
    }
    this.upgrade = this.status === 101 && this.connection.hasUpgrade ? readUpgrade(this.fields) : ''
  }

  #readKeepAlive(index: number): void {
    this.#cursor.start(this.fields, index)
    while (this.#cursor.next()) {
      const { from, to } = this.#cursor
      const digitsFrom = from + timeoutPrefix.length
      if (digitsFrom >= to || !this.fields.equalsIgnoreCase(from, digitsFrom, timeoutPrefix)) {
        continue
      }
      let seconds = 0
      for (let at = digitsFrom; at < to && isTokenByte[this.fields.bytes[at] ?? 0] === 1; at++) {
        seconds = seconds * 10 + (this.fields.bytes[at] ?? 0) - 0x30
      }
      if (seconds >= 0 && seconds < 86_400) this.keepAliveSeconds = seconds
    }
  }
}
