import { ascii, isTokenByte, space } from '../message/char-classes.ts'
import { field } from '../message/known-headers.ts'
import type { Framing, ResponseHead } from '../message/message.ts'
import { ConnectionOptions, ListCursor } from './connection-options.ts'
import { parseFraming } from './framing.ts'
import { HeadParser, type HeadProgress } from './head-parser.ts'
import { readUpgrade } from './upgrade.ts'

const version11 = ascii('http/1.1 ')
const version10 = ascii('http/1.0 ')
const timeoutPrefix = ascii('timeout=')

/** Parses and validates an HTTP/1.x response head (RFC 9112 §4). It is reused for each response. */
export class ResponseParser implements ResponseHead {
  readonly fields = new HeadParser('crlf-or-lf')
  readonly connection = new ConnectionOptions()
  minorVersion = 1
  status = 0
  framing: Framing = 'none'
  reasonFrom = 0
  reasonTo = 0
  /** Whether the server allows another request on this connection. */
  isKeepAlive = false
  upgrade = ''
  /** From `Keep-Alive: timeout=`. Null if absent. */
  keepAliveSeconds: number | null = null
  /** After `invalid` or `too-large`: the reason, for the log. */
  error = ''
  readonly #cursor = new ListCursor()
  #isForHeadRequest = false

  /** @param isForHeadRequest - If true, the response has no body, whatever its fields declare. */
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
    return this.connection.listsField(this.fields, index)
  }

  get isInterim(): boolean {
    return this.status < 200 && this.status !== 101
  }

  /** Returns the reason why the head is invalid, or the empty string. */
  #validate(progress: HeadProgress): string {
    if (progress === 'too-large')
      return 'the response head exceeds max-header-size or has too many fields'
    if (progress === 'invalid') return 'the response is not HTTP/1.x, or a header line is malformed'
    if (!this.#readStatus()) return 'the status line is not HTTP/1.0 or HTTP/1.1'
    return this.#readFields() ? '' : 'invalid Content-Length, Transfer-Encoding or Connection'
  }

  #readStatus(): boolean {
    const { fields } = this
    const from = fields.base + fields.startFrom
    const to = fields.base + fields.startTo
    const digitsFrom = from + version11.length
    // The protocol name is case-sensitive, but the comparison below is not.
    if (fields.bytes[from] !== 0x48 || digitsFrom + 3 > to) return false
    const isHttp11 = fields.equalsIgnoreCase(from, digitsFrom, version11)
    if (!isHttp11 && !fields.equalsIgnoreCase(from, digitsFrom, version10)) return false
    this.minorVersion = isHttp11 ? 1 : 0
    this.status = 0
    for (let at = digitsFrom; at < digitsFrom + 3; at++) {
      const digit = (fields.bytes[at] ?? 0) - 0x30
      if (digit < 0 || digit > 9) return false
      this.status = this.status * 10 + digit
    }
    this.reasonFrom = digitsFrom + 3
    this.reasonTo = to
    const hasSpace = fields.bytes[this.reasonFrom] === space
    return (this.reasonFrom === to || hasSpace) && this.status >= 100 && this.status < 600
  }

  #readFields(): boolean {
    if (!this.connection.read(this.fields)) return false
    const declared = parseFraming(this.fields, this.minorVersion)
    // Do not guess the framing, because the next hop might guess differently.
    if (declared === 'invalid' || declared === 'unknown-coding') return false
    const { status } = this
    const isBodiless = this.#isForHeadRequest || status < 200 || status === 204 || status === 304
    if (isBodiless) this.framing = 'none'
    else this.framing = declared === 'undeclared' ? 'until-close' : declared
    this.#readOptions()
    this.isKeepAlive =
      this.framing !== 'until-close' &&
      !this.connection.hasClose &&
      (this.minorVersion === 1 || this.connection.hasKeepAlive)
    return true
  }

  #readOptions(): void {
    this.keepAliveSeconds = null
    for (let index = 0; index < this.fields.fieldCount; index++) {
      if (this.fields.code(index) === field.keepAlive) this.#readKeepAlive(index)
    }
    this.upgrade = this.status === 101 && this.connection.hasUpgrade ? readUpgrade(this.fields) : ''
  }

  #readKeepAlive(index: number): void {
    this.#cursor.start(this.fields, index)
    while (this.#cursor.next()) {
      const { from, to } = this.#cursor
      const digitsFrom = from + timeoutPrefix.length
      if (digitsFrom >= to || !this.fields.equalsIgnoreCase(from, digitsFrom, timeoutPrefix))
        continue
      let seconds = 0
      for (let at = digitsFrom; at < to && isTokenByte[this.fields.bytes[at] ?? 0] === 1; at++) {
        seconds = seconds * 10 + (this.fields.bytes[at] ?? 0) - 0x30
      }
      if (seconds >= 0 && seconds < 86_400) this.keepAliveSeconds = seconds
    }
  }
}
