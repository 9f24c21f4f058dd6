// HTTP messages as the proxy logic sees them, independent of the protocol version. Heads and bodies
// are positions in received buffers, so that forwarding a request creates no strings or objects.
import type { Slab } from '#platform/io/loop.ts'
import { ascii, latin1 } from './char-classes.ts'

/** A range of a slab. The holder of the slice owns the slab. */
export interface BufferSlice {
  readonly slab: Slab
  readonly offset: number
  readonly length: number
}

/** How the end of a body is determined. A number is a declared length in bytes, and may be 0. */
export type Framing = number | 'none' | 'chunked' | 'until-close'

/** Header fields as text, with one character for each byte. A name may occur more than once. */
export type TextFields = readonly (readonly [name: string, value: string])[]

/** The validated header fields of a message. Positions refer to `bytes`, and ends are exclusive. */
export interface HeaderFields {
  readonly bytes: Uint8Array
  readonly fieldCount: number
  /** The fields lie in `bytes` as consecutive `name: value\r\n` lines, and can be copied as a block. */
  readonly isCanonical: boolean
  /** Returns the field's code from `known-headers.ts`. */
  code(index: number): number
  nameFrom(index: number): number
  nameTo(index: number): number
  valueFrom(index: number): number
  valueTo(index: number): number
  /** Compares a range of `bytes` with lower-case ASCII, ignoring case. */
  equalsIgnoreCase(from: number, to: number, lowerCase: Uint8Array): boolean
}

/** Header fields that are encoded once, and added to many messages. */
export interface EncodedFields {
  /** Lines of the form `name: value\r\n`. */
  readonly bytes: Uint8Array
  /** For each field, where its name ends and where its value ends. */
  readonly ends: readonly number[]
}

/**
 * What request and response heads have in common. A head is valid only during the call that
 * receives it, because codecs reuse it and its buffer.
 */
interface MessageHead {
  readonly fields: HeaderFields
  readonly framing: Framing
  /** Whether the sender listed the field in `Connection`, so that it must not be forwarded. */
  isHopByHop(index: number): boolean
}

/** A validated request head. Positions refer to `fields.bytes`. */
export interface RequestHead extends MessageHead {
  /** The x of HTTP/1.x, for `Via`. */
  readonly minorVersion: number
  readonly methodFrom: number
  readonly methodTo: number
  /** The path and query. The leading `/` is missing if an absolute target had an empty path. */
  readonly targetFrom: number
  readonly targetTo: number
  /** The authority. It is empty if an HTTP/1.0 client sent none. */
  readonly hostFrom: number
  readonly hostTo: number
  readonly isHead: boolean
  readonly isIdempotent: boolean
  /** The protocols to which the client may switch, such as `websocket`. Empty for most requests. */
  readonly upgrade: string
  readonly expectsContinue: boolean
  readonly acceptsTrailers: boolean
  /**
   * The value of Max-Forwards. Null if absent, or if the method is neither OPTIONS nor TRACE (RFC
   * 9110 §7.6.2).
   */
  readonly maxForwards: number | null
  /** The edge has written the forwarding fields and the request id, so a codec adds none. */
  readonly hasForwardingFields?: boolean
}

/** A validated response head. Positions refer to `fields.bytes`. */
export interface ResponseHead extends MessageHead {
  readonly status: number
  /** The reason phrase with its leading space. It may be empty. */
  readonly reasonFrom: number
  readonly reasonTo: number
  /** With the status 101, the new protocol. Otherwise empty. */
  readonly upgrade: string
}

/** The form in which a receiver wants a chunked body. */
export interface BodyFormat {
  /** If true, the chunk framing is passed through without copying. If false, only the data is. */
  readonly keepsChunks: boolean
  /** If true, trailer fields are forwarded, except those that the proxy interprets. */
  readonly keepsTrailers: boolean
  /** If true, the names of trailer fields get the edge's spelling (`field-spelling.ts`). */
  readonly capitalisesNames?: boolean
}

/** A body without its chunk framing and trailers. */
export const plainBody: BodyFormat = { keepsChunks: false, keepsTrailers: false }

const lastChunk: Uint8Array = ascii('0\r\n\r\n')
const lastSizeLine = lastChunk.subarray(0, -2)

/** Returns the end of a chunked body. A trailer section, which follows it, brings its own empty line. */
export const lastChunkBefore = (trailer: Uint8Array | null): Uint8Array =>
  trailer === null ? lastChunk : lastSizeLine

/** Returns a copy of data, which must not be empty, with the framing of one chunk. */
export const asChunk = (data: Uint8Array): Uint8Array =>
  Buffer.concat([ascii(`${data.length.toString(16)}\r\n`), data, ascii('\r\n')])

/** The progress of a body, and the part of it that was read last. */
export interface BodyData {
  /** Pairs of start and end positions of the bytes to forward, in the slab that was read last. */
  readonly ranges: readonly number[]
  /** The encoded trailer section, to be sent after `ranges`. Null until then, or without trailers. */
  readonly trailer: Uint8Array | null
  /** The size of the body so far, without chunk framing. */
  readonly dataBytes: number
  readonly isDone: boolean
}

/** Empties a short list that is refilled for each message. Setting `length` would call V8's runtime. */
export function clearList(list: unknown[]): void {
  while (list.length > 0) list.pop()
}

/** Returns the fields of a response as text, without those that it lists in `Connection`. */
export function listFields(head: ResponseHead): TextFields {
  const { fields } = head
  return Array.from({ length: fields.fieldCount }, (_, index) => index)
    .filter((index) => !head.isHopByHop(index))
    .map((index) => [
      latin1(fields.bytes, fields.nameFrom(index), fields.nameTo(index)),
      latin1(fields.bytes, fields.valueFrom(index), fields.valueTo(index)),
    ])
}

/** Returns the index of the first field with this name, which is in lower case, or -1. */
export function indexOfField(fields: HeaderFields, name: Uint8Array): number {
  for (let index = 0; index < fields.fieldCount; index++) {
    if (fields.equalsIgnoreCase(fields.nameFrom(index), fields.nameTo(index), name)) return index
  }
  return -1
}
