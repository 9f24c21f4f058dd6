import { MeshError } from '../../mesh/base/mesh-error.ts'
import { copyBytes } from './copy-bytes.ts'
import { hostBytes, hostText } from './proxy-protocol.ts'

/**
 * What two ingresses say to each other inside one TLS connection: `stream(4) type(1) length(3)`,
 * big endian, then the payload. The dialler numbers the streams; stream 0 is the connection itself.
 */
export const frameHeaderBytes = 8
/** Longer payloads are refused. */
export const framePayloadLimit = 64 * 1024

export const frameType = {
  open: 1,
  data: 2,
  fin: 3,
  reset: 4,
  credit: 5,
  ready: 6,
  gone: 7,
  ping: 8,
  pong: 9,
  drain: 10,
  dropped: 11,
  datagram: 12,
} as const

export type FrameType = (typeof frameType)[keyof typeof frameType]

/** It, and all in it, is valid until whoever is told of it returns. */
export interface Frame {
  readonly stream: number
  readonly type: FrameType
  /** Where its payload lies. */
  readonly bytes: Uint8Array
  readonly offset: number
  readonly length: number
}

export const payloadOf = ({ bytes, offset, length }: Frame): Uint8Array =>
  bytes.subarray(offset, offset + length)

/** A connection, or a flow of datagrams, that wants to reach one task of the peer. */
export interface OpenPayload {
  readonly task: string
  readonly generation: number
  readonly targetPort: number
  readonly proxyProtocol: 'none' | 'v1' | 'v2'
  readonly client: { readonly host: string; readonly port: number }
  readonly destination: { readonly host: string; readonly port: number }
  /** Datagrams instead of bytes: READY, GONE and RESET as ever, DATAGRAM for the rest. */
  readonly protocol?: 'udp'
}

/** Payload length by type: [least, most]. */
const payloadLengths: Readonly<Record<FrameType, readonly [number, number]>> = {
  [frameType.open]: [25, 256],
  [frameType.data]: [1, framePayloadLimit],
  [frameType.fin]: [0, 0],
  [frameType.reset]: [0, 0],
  [frameType.credit]: [4, 4],
  [frameType.ready]: [0, 0],
  [frameType.gone]: [0, 0],
  [frameType.ping]: [4, 4],
  [frameType.pong]: [4, 4],
  [frameType.drain]: [1, 128],
  [frameType.dropped]: [1, 128],
  [frameType.datagram]: [0, framePayloadLimit],
}

const isOfConnection = (type: number): boolean =>
  type >= frameType.ping && type <= frameType.dropped

/** Of DATA, so much is worth telling before the rest is there. */
const partBytes = 4 * 1024
const noPayload: Uint8Array = new Uint8Array(0)

/**
 * Cuts a stream of chunks into frames; long DATA is told in parts, as it comes. Holds back a copy of
 * at most one frame, however small the chunks are in which it comes, and no chunk itself: its memory
 * is somebody else's. Makes no objects. Throws `tunnel/malformed`.
 */
export class FrameDecoder {
  readonly #onFrame: (frame: Frame) => void
  readonly #frame = {
    stream: 0,
    type: frameType.data as FrameType,
    bytes: noPayload,
    offset: 0,
    length: 0,
  }
  /** What is still to come of that frame; with none, a header is next. */
  #restBytes = 0
  /** What must be there, in one piece, before it is worth looking. */
  #neededBytes = frameHeaderBytes
  #held = noPayload
  #heldBytes = 0

  constructor(onFrame: (frame: Frame) => void) {
    this.#onFrame = onFrame
  }

  /** So many bytes at its beginning. */
  push(chunk: Uint8Array, length = chunk.length): void {
    for (let at = 0; at < length;) {
      const isEnough = this.#heldBytes === 0 && length - at >= this.#neededBytes
      at += isEnough ? this.#read(chunk, at, length) : this.#hold(chunk, at, length)
    }
  }

  /** How much it has taken. */
  #hold(chunk: Uint8Array, from: number, to: number): number {
    const needed = this.#neededBytes
    if (this.#held.length < needed) this.#held = new Uint8Array(needed)
    const length = Math.min(needed - this.#heldBytes, to - from)
    copyBytes(chunk, from, from + length, this.#held, this.#heldBytes)
    this.#heldBytes += length
    if (this.#heldBytes < needed) return length
    this.#heldBytes = 0
    this.#read(this.#held, 0, needed)
    return length
  }

  /** Likewise. */
  #read(bytes: Uint8Array, from: number, to: number): number {
    if (this.#restBytes > 0) return this.#tell(bytes, from, Math.min(this.#restBytes, to - from))
    const stream = readWord(bytes, from)
    const length = readWord(bytes, from + 4) & 0xffffff
    const type = checkedType(bytes[from + 4] ?? 0, stream, length)
    this.#frame.stream = stream
    this.#frame.type = type
    this.#restBytes = length
    this.#neededBytes = type === frameType.data ? Math.min(length, partBytes) : length
    if (length === 0) this.#tell(bytes, from, 0)
    return frameHeaderBytes
  }

  #tell(bytes: Uint8Array, offset: number, length: number): number {
    this.#restBytes -= length
    this.#neededBytes = this.#restBytes === 0 ? frameHeaderBytes : 1
    this.#frame.bytes = bytes
    this.#frame.offset = offset
    this.#frame.length = length
    this.#onFrame(this.#frame)
    return length
  }
}

function checkedType(type: number, stream: number, length: number): FrameType {
  const limits = payloadLengths[type as FrameType] as readonly [number, number] | undefined
  if (limits === undefined) throw malformed(`unknown type ${type}`)
  if (length < limits[0] || length > limits[1]) throw malformed(`type ${type} of ${length} bytes`)
  if ((stream === 0) !== isOfConnection(type)) throw malformed(`type ${type} on ${stream}`)
  return type as FrameType
}

export function writeHeader(
  into: Uint8Array,
  at: number,
  head: { readonly stream: number; readonly type: FrameType; readonly length: number },
): void {
  writeWord(into, at, head.stream)
  writeWord(into, at + 4, (head.type << 24) | head.length)
}

/** By hand: there is a header to each request and answer, and a view of eight bytes costs more. */
function readWord(bytes: Uint8Array, at: number): number {
  let word = 0
  for (let next = at; next < at + 4; next++) word = (word << 8) | (bytes[next] ?? 0)
  return word >>> 0
}

function writeWord(into: Uint8Array, at: number, word: number): void {
  into[at] = word >>> 24
  into[at + 1] = word >>> 16
  into[at + 2] = word >>> 8
  into[at + 3] = word
}

export function encodeTunnelFrame(
  stream: number,
  type: FrameType,
  payload: Uint8Array = noPayload,
): Uint8Array {
  const bytes = new Uint8Array(frameHeaderBytes + payload.length)
  writeHeader(bytes, 0, { stream, type, length: payload.length })
  bytes.set(payload, frameHeaderBytes)
  return bytes
}

/** Payload of CREDIT, PING and PONG. */
export function encodeCount(count: number): Uint8Array {
  const bytes = new Uint8Array(4)
  writeWord(bytes, 0, count)
  return bytes
}

export function decodeCount(payload: Uint8Array): number {
  return readWord(payload, 0)
}

/** Payload of DRAIN and DROPPED. */
export function encodeTask(task: string): Uint8Array {
  return Buffer.from(task, 'latin1')
}

/** Throws `tunnel/malformed`. */
export function decodeTask(payload: Uint8Array): string {
  const task = Buffer.from(payload).toString('latin1')
  if (!taskPattern.test(task)) throw malformed('no name of a task')
  return task
}

const taskPattern = /^[\w.-]+$/

const proxyCodes = ['none', 'v1', 'v2'] as const
const udpFlag = 0x80

/** generation(6) targetPort(2) proxyProtocol(1), with a flag for UDP, client destination task(1 + …) */
export function encodeOpen(open: OpenPayload): Uint8Array {
  const head = Buffer.alloc(9)
  head.writeUIntBE(open.generation, 0, 6)
  head.writeUInt16BE(open.targetPort, 6)
  head[8] = proxyCodes.indexOf(open.proxyProtocol) | (open.protocol === 'udp' ? udpFlag : 0)
  const task = Buffer.from(open.task, 'latin1')
  const addresses = [open.client, open.destination].map(encodeSocketAddress)
  return Buffer.concat([head, ...addresses, Buffer.from([task.length]), task])
}

/** Throws `tunnel/malformed`. */
export function decodeOpen(payload: Uint8Array): OpenPayload {
  const bytes = Buffer.from(payload.buffer, payload.byteOffset, payload.byteLength)
  const code = bytes[8] ?? 0
  const proxyProtocol = proxyCodes[code & ~udpFlag]
  if (proxyProtocol === undefined) throw malformed('OPEN with an unknown preface')
  const client = decodeSocketAddress(bytes, 9)
  const destination = decodeSocketAddress(bytes, client.end)
  const taskAt = destination.end + 1
  const taskLength = bytes[destination.end] ?? 0
  const task = bytes.toString('latin1', taskAt)
  if (taskLength === 0 || task.length !== taskLength || !taskPattern.test(task)) {
    throw malformed('OPEN without a task')
  }
  return {
    task,
    generation: bytes.readUIntBE(0, 6),
    targetPort: bytes.readUInt16BE(6),
    proxyProtocol,
    client: client.address,
    destination: destination.address,
    ...((code & udpFlag) !== 0 && { protocol: 'udp' as const }),
  }
}

/** length of the host (4 or 16), host, port(2) */
function encodeSocketAddress(address: { readonly host: string; readonly port: number }): Buffer {
  const host = hostBytes(address.host)
  return Buffer.concat([
    Buffer.from([host.length]),
    host,
    Buffer.from([address.port >> 8, address.port & 0xff]),
  ])
}

function decodeSocketAddress(
  bytes: Buffer,
  at: number,
): { readonly address: { readonly host: string; readonly port: number }; readonly end: number } {
  const hostLength = bytes[at]
  const portAt = at + 1 + (hostLength ?? 0)
  if ((hostLength !== 4 && hostLength !== 16) || portAt + 2 > bytes.length) {
    throw malformed('OPEN with a bad address')
  }
  const host = hostText(bytes.subarray(at + 1, portAt))
  return { address: { host, port: bytes.readUInt16BE(portAt) }, end: portAt + 2 }
}

function malformed(because: string): MeshError {
  return new MeshError({ code: 'tunnel/malformed', because })
}
