// Reads the server name and the ALPN protocols of a TLS ClientHello (RFC 8446 §4.1.2), before any
// TLS session exists. It is pure. All other fields are left to the TLS library, or to the task.

/** What the edge needs of a ClientHello to route a connection. */
export interface ClientHello {
  /** The name from SNI, in lower case and without a trailing dot. Empty if the client sent none. */
  readonly serverName: string
  /** The offered ALPN protocols, in the client's order. */
  readonly protocols: readonly string[]
}

export type ClientHelloResult =
  | ({ readonly kind: 'hello' } & ClientHello)
  /** The result stays the same until the input has `neededBytes`. */
  | { readonly kind: 'incomplete'; readonly neededBytes: number }
  | { readonly kind: 'invalid'; readonly reason: string }

/** The first byte of a TLS connection: the content type of a handshake record. */
export const handshakeRecordType = 22
/**
 * The largest ClientHello that is accepted, including the record headers. Browsers send about 2
 * KiB.
 */
export const maxClientHelloBytes = 32 * 1024

const maxRecords = 128
const maxRecordBytes = 16 * 1024
const recordHeaderBytes = 5
const messageHeaderBytes = 4
const clientHelloType = 1
/** The size of the fields at the start of a ClientHello: `legacy_version` and `random`. */
const fixedFieldBytes = 34
const serverNameExtension = 0
const alpnExtension = 16
const maxNameBytes = 255

const invalid = (reason: string): ClientHelloResult => ({ kind: 'invalid', reason })

/** Parses the first bytes of a connection. The message may span records (RFC 8446 §5.1). */
export function parseClientHello(bytes: Uint8Array): ClientHelloResult {
  const fragments: Uint8Array[] = []
  let collected = 0
  let messageBytes = Number.POSITIVE_INFINITY
  for (let at = 0; collected < messageBytes;) {
    if (fragments.length === maxRecords) return invalid('too many records')
    const start = at + recordHeaderBytes
    if (bytes.length < start) return incomplete(start)
    if (bytes[at] !== handshakeRecordType || bytes[at + 1] !== 3) return invalid('not a handshake')
    const length = readNumber(bytes, at + 3, 2)
    if (length === 0 || length > maxRecordBytes) return invalid('invalid record length')
    at = start + length
    if (bytes.length < at || at > maxClientHelloBytes) return incomplete(at)
    fragments.push(bytes.subarray(start, at))
    collected += length

    if (collected < messageHeaderBytes || Number.isFinite(messageBytes)) continue
    const header = join(fragments)
    if (header[0] !== clientHelloType) return invalid('not a ClientHello')
    messageBytes = messageHeaderBytes + readNumber(header, 1, 3)
    if (messageBytes > maxClientHelloBytes) return invalid('too large')
  }
  return parseBody(new Vectors(join(fragments), messageHeaderBytes, messageBytes))
}

const incomplete = (neededBytes: number): ClientHelloResult =>
  neededBytes > maxClientHelloBytes ? invalid('too large') : { kind: 'incomplete', neededBytes }

function parseBody(body: Vectors): ClientHelloResult {
  body.number(fixedFieldBytes)
  // The session id, the cipher suites and the compression methods.
  if (!body.vector(1) || !body.vector(2) || !body.vector(1)) return invalid('truncated')
  // Before TLS 1.3 the extensions are optional.
  const extensions = body.isEmpty ? body : body.vector(2)
  if (extensions === null || !body.isEmpty) return invalid('invalid extensions length')

  let serverName: string | null | undefined
  let protocols: string[] | null | undefined
  while (!extensions.isEmpty) {
    const type = extensions.number(2)
    const data = extensions.vector(2)
    if (data === null) return invalid('truncated extension')
    // With a repeated extension, the edge and a task could see different values.
    if (type === serverNameExtension) serverName = serverName === undefined ? readName(data) : null
    if (type === alpnExtension) protocols = protocols === undefined ? readProtocols(data) : null
  }

  if (serverName === null) return invalid('invalid server name')
  if (protocols === null) return invalid('invalid ALPN list')
  return { kind: 'hello', serverName: serverName ?? '', protocols: protocols ?? [] }
}

/**
 * Reads the `server_name` extension (RFC 6066 §3). Returns null unless its list holds exactly one
 * valid `host_name`.
 */
function readName(data: Vectors): string | null {
  const list = data.vector(2)
  const name = list?.number(1) === 0 ? list.vector(2) : null
  if (name === null || list?.isEmpty !== true || !data.isEmpty) return null
  const text = name.length > maxNameBytes ? '' : name.text()
  return /^[!-~]+$/.test(text) ? text.toLowerCase().replace(/\.$/, '') : null
}

/** Reads the protocols of the ALPN extension (RFC 7301 §3.1). Returns null if it is malformed. */
function readProtocols(data: Vectors): string[] | null {
  const list = data.vector(2)
  if (list === null || list.isEmpty || !data.isEmpty) return null
  const protocols = []
  while (!list.isEmpty) {
    const name = list.vector(1)
    if (name === null || name.isEmpty) return null
    protocols.push(name.text())
  }
  return protocols
}

/** Reads numbers and length-prefixed vectors (RFC 8446 §3.4) from a range of bytes. */
class Vectors {
  readonly #bytes: Uint8Array
  readonly #end: number
  #at: number

  constructor(bytes: Uint8Array, start: number, end: number) {
    this.#bytes = bytes
    this.#at = start
    this.#end = end
  }

  get length(): number {
    return this.#end - this.#at
  }

  get isEmpty(): boolean {
    return this.#at === this.#end
  }

  /**
   * Reads a big-endian number of `width` bytes. After a read past the end, the next `vector`
   * returns null.
   */
  number(width: number): number {
    this.#at += width
    return readNumber(this.#bytes, this.#at - width, width)
  }

  /**
   * Reads a length-prefixed vector, and returns a reader of its content. Returns null if the vector
   * does not fit.
   */
  vector(lengthWidth: number): Vectors | null {
    const length = this.number(lengthWidth)
    this.#at += length
    return this.#at > this.#end ? null : new Vectors(this.#bytes, this.#at - length, this.#at)
  }

  text(): string {
    return String.fromCharCode(...this.#bytes.subarray(this.#at, this.#end))
  }
}

function readNumber(bytes: Uint8Array, at: number, width: number): number {
  let value = 0
  for (let index = 0; index < width; index++) value = value * 256 + (bytes[at + index] ?? 0)
  return value
}

const join = (fragments: readonly Uint8Array[]): Uint8Array =>
  fragments.length === 1 && fragments[0] !== undefined ? fragments[0] : Buffer.concat(fragments)
