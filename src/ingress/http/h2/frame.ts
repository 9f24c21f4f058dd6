// The constants of HTTP/2 framing (RFC 9113 §4, §6, §7).
import { ascii } from '../message/char-classes.ts'

/** What a client sends before its first frame (§3.4). */
export const clientPreface: Uint8Array = ascii('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')

export const frameHeaderBytes = 9
/** The initial SETTINGS_MAX_FRAME_SIZE. The proxy neither accepts nor sends a larger payload. */
export const maxPayloadBytes = 16_384
export const initialWindowBytes = 65_535
/** The largest stream id, and the largest flow-control window. */
export const maxInt31 = 2 ** 31 - 1

export const frameTypes = {
  data: 0,
  headers: 1,
  priority: 2,
  rstStream: 3,
  settings: 4,
  pushPromise: 5,
  ping: 6,
  goAway: 7,
  windowUpdate: 8,
  continuation: 9,
} as const

export const frameFlags = {
  endStream: 0x1,
  ack: 0x1,
  endHeaders: 0x4,
  padded: 0x8,
  priority: 0x20,
} as const

export const settingIds = {
  headerTableSize: 1,
  enablePush: 2,
  maxConcurrentStreams: 3,
  initialWindowSize: 4,
  maxFrameSize: 5,
} as const

/** The size of one setting: a 16-bit id and a 32-bit value. */
export const settingBytes = 6

export const errorCodes = {
  noError: 0,
  protocolError: 1,
  internalError: 2,
  flowControlError: 3,
  streamClosed: 5,
  frameSizeError: 6,
  refusedStream: 7,
  cancel: 8,
  compressionError: 9,
  enhanceYourCalm: 11,
} as const

/** Reads a stream id or a window increment, without the reserved bit. */
export const readInt31 = (bytes: Uint8Array, at: number): number =>
  (((bytes[at] ?? 0) & 0x7f) << 24) |
  ((bytes[at + 1] ?? 0) << 16) |
  ((bytes[at + 2] ?? 0) << 8) |
  (bytes[at + 3] ?? 0)
