import { createRequire } from 'node:module'

/** The binding to llhttp in Node's internal `_http_common` module. */
interface NodeParser {
  initialize(type: number, resource: object, maxHeaderBytes: number, leniency: number): void
  execute(bytes: Buffer): number | Error
  [callback: number]: (...args: never[]) => unknown
}

interface NodeParserClass {
  new (): NodeParser
  readonly REQUEST: number
  readonly RESPONSE: number
  readonly kOnMessageBegin: number
  readonly kOnHeaders: number
  readonly kOnHeadersComplete: number
  readonly kOnBody: number
  readonly kOnMessageComplete: number
}

const { HTTPParser, methods } = createRequire(import.meta.url)('_http_common') as {
  readonly HTTPParser: NodeParserClass
  readonly methods: readonly string[]
}

/** One message as a parser saw it. */
export interface ParsedMessage {
  /** The method and target, or the status. */
  readonly start: string
  body: string
  isComplete: boolean
  /** The connection closes or is upgraded after this message. */
  isLast: boolean
}

/** The outcome of parsing one input. */
export interface ParseResult {
  readonly messages: readonly ParsedMessage[]
  /** The parser reported an error. Otherwise it would accept more input. */
  readonly isRejected: boolean
}

/** Above the proxy's limit, because a forwarded head is longer than the received one. */
const maxHeadBytes = 64 * 1024

/**
 * Parses bytes with llhttp in Node's default strict mode. It is the reference for the HTTP fuzz
 * test.
 */
export class Llhttp {
  readonly #parser = new HTTPParser()
  readonly #kind: 'request' | 'response'
  #messages: ParsedMessage[] = []
  #target = ''

  constructor(kind: 'request' | 'response') {
    this.#kind = kind
    const parser = this.#parser
    parser[HTTPParser.kOnMessageBegin] = () => {
      this.#target = ''
    }
    // A head with many fields is reported in several calls, and only the first has the target.
    parser[HTTPParser.kOnHeaders] = (_fields: string[], url: string) => {
      this.#target ||= url
    }
    parser[HTTPParser.kOnHeadersComplete] = this.#onHeadersComplete.bind(this)
    parser[HTTPParser.kOnBody] = (bytes: Buffer) => {
      const message = this.#messages.at(-1)
      if (message !== undefined) message.body += bytes.toString('latin1')
    }
    parser[HTTPParser.kOnMessageComplete] = () => {
      const message = this.#messages.at(-1)
      if (message !== undefined) message.isComplete = true
    }
  }

  read(bytes: Uint8Array): ParseResult {
    this.#messages = []
    const type = this.#kind === 'request' ? HTTPParser.REQUEST : HTTPParser.RESPONSE
    this.#parser.initialize(type, {}, maxHeadBytes, 0)
    const parsed = this.#parser.execute(Buffer.from(bytes))
    return { messages: this.#messages, isRejected: parsed instanceof Error }
  }

  #onHeadersComplete(...args: never[]): number {
    // major, minor, fields, method, url, status, reason, upgrade, keep-alive
    const [, , , method, url, status, , isUpgrade, isKeepAlive] = args as unknown[]
    const target = typeof url === 'string' ? url : this.#target
    const start = this.#kind === 'request' ? `${methods[Number(method)]} ${target}` : String(status)
    const isInterim = this.#kind === 'response' && Number(status) < 200
    const isLast = isUpgrade === true || (isKeepAlive !== true && !isInterim)
    this.#messages.push({ start, body: '', isComplete: false, isLast })
    // Returning 1 makes llhttp skip the body, as Node's HTTP client does for these statuses.
    const isBodiless =
      isInterim || (this.#kind === 'response' && [204, 304].includes(Number(status)))
    return isBodiless ? 1 : 0
  }
}

/** Like Traefik, the proxy passes bytes above 0x7f in a query. llhttp refuses such a request as a whole. */
export const withAsciiQuery = (message: string): string =>
  message.replace(/(?<=^[A-Z]+ [^ ?]*\?)[^ ]*/, (query) => query.replaceAll(/[\x80-\xff]/g, 'x'))
