/**
 * The file format of a WAL segment. It starts with a plaintext header:
 *
 *     magic(8) sequence(8) key id(4) chain(4) salt(16) crc(4)
 *
 * `chain` is the final checksum of the previous segment. Frames follow:
 *
 *     length(4) crc(4) type(1) version(1) key id(4) encrypted payload
 *
 * `length` counts the bytes after `crc`, and `crc` continues that of the previous frame. The
 * encryption authenticates the frame's segment and offset. Records that are written together share
 * a frame of type `batch`, with the payload
 *
 *     synced(4) records
 *
 * `synced` is the length of the segment that had been synced when the frame was written.
 */
import { randomBytes } from 'node:crypto'
import { crc32c } from './crc32c.ts'
import { cipherOverheadBytes, type FileCipher, type StorageKey } from './storage-key.ts'
import { joinRecords, splitRecords, type RawRecord } from './wal-record.ts'

/** The decoded header of a segment. */
export interface SegmentHeader {
  readonly sequence: number
  readonly keyId: number
  readonly chain: number
  readonly salt: Uint8Array
}

/** The write position in a segment, with the cipher and key id for its frames. */
export interface SegmentState {
  readonly sequence: number
  readonly cipher: FileCipher
  readonly keyId: number
  /** The offset of the next frame, and the checksum that it continues. */
  offset: number
  chain: number
  /** The number of bytes known to be on disk. */
  synced: number
}

/** The first unreadable frame. `isTorn` means that an interrupted write explains it. */
export type SegmentDamage = { readonly offset: number; readonly isTorn: boolean }

const magic = Buffer.from('MESHWAL1')
const saltBytes = 16
/** The offset of the first frame. */
export const segmentHeaderBytes = 44
const frameHeaderBytes = 8
const prefixBytes = 6
const maxFrameBytes = 64 * 1024 * 1024
const batch = { type: 4, version: 2 } as const
const syncedBytes = 4
/** The unit that a disk writes atomically. Larger sectors are multiples of it. */
const sectorBytes = 512
const purpose = 'write-ahead log'

/** Returns a segment's file name. Names sort in sequence order. */
export const segmentName = (sequence: number): string =>
  `${sequence.toString(16).padStart(16, '0')}.wal`

/** Returns the header bytes and the initial state of a new segment. */
export function startSegment(
  key: StorageKey,
  sequence: number,
  chain: number,
): { readonly header: Uint8Array; readonly state: SegmentState } {
  const salt = randomBytes(saltBytes)
  const header = Buffer.alloc(segmentHeaderBytes)
  magic.copy(header)
  header.writeBigUInt64BE(BigInt(sequence), 8)
  header.writeUInt32BE(key.id, 16)
  header.writeUInt32BE(chain, 20)
  salt.copy(header, 24)
  const crc = crc32c(header.subarray(0, 40))
  header.writeUInt32BE(crc, 40)
  const cipher = key.deriveCipher(salt, purpose)
  const position = { offset: segmentHeaderBytes, chain: crc, synced: 0 }
  return { header, state: { sequence, cipher, keyId: key.id, ...position } }
}

/** Parses the header of a segment file. Returns null if the header is damaged or truncated. */
export function readHeader(file: Uint8Array): SegmentHeader | null {
  if (file.length < segmentHeaderBytes) return null
  const bytes = Buffer.from(file.buffer, file.byteOffset, segmentHeaderBytes)
  if (!bytes.subarray(0, 8).equals(magic)) return null
  if (bytes.readUInt32BE(40) !== crc32c(bytes.subarray(0, 40))) return null
  return {
    sequence: Number(bytes.readBigUInt64BE(8)),
    keyId: bytes.readUInt32BE(16),
    chain: bytes.readUInt32BE(20),
    salt: bytes.subarray(24, 40),
  }
}

/** Encrypts records into one frame, which is recovered atomically, and advances `state`. */
export function encodeBatchFrame(state: SegmentState, records: readonly RawRecord[]): Uint8Array {
  const synced = Buffer.allocUnsafe(syncedBytes)
  synced.writeUInt32BE(state.synced)
  const prefix = prefixOf(batch, state.keyId)
  const aad = frameAad(state, state.offset, prefix)
  const body = [prefix, ...state.cipher.encryptParts([synced, joinRecords(records)], aad)]
  const frame = Buffer.concat([Buffer.allocUnsafe(frameHeaderBytes), ...body])
  const crc = crc32c(frame.subarray(frameHeaderBytes), state.chain)
  frame.writeUInt32BE(frame.length - frameHeaderBytes, 0)
  frame.writeUInt32BE(crc, 4)
  state.chain = crc
  state.offset += frame.length
  return frame
}

/** Reads the records up to the first damage, if any, and returns the state for appending there. */
export function readSegment(
  file: Uint8Array,
  header: SegmentHeader,
  key: StorageKey,
): {
  readonly records: RawRecord[]
  readonly state: SegmentState
  readonly damage: SegmentDamage | null
} {
  const bytes = Buffer.from(file.buffer, file.byteOffset, file.byteLength)
  const state: SegmentState = {
    sequence: header.sequence,
    cipher: key.deriveCipher(header.salt, purpose),
    keyId: header.keyId,
    offset: segmentHeaderBytes,
    chain: bytes.readUInt32BE(40),
    synced: 0,
  }

  const records: RawRecord[] = []
  while (state.offset < bytes.length) {
    const frame = readFrameAt(bytes, state.offset, state)
    if (frame === null || frame.crc !== crc32c(frame.body, state.chain)) {
      const damage = { offset: state.offset, isTorn: isTornAt(bytes, state.offset, state) }
      return { records, state, damage }
    }
    records.push(...recordsIn(frame.content))
    state.synced = syncedBefore(frame)
    state.chain = frame.crc
    state.offset += frameHeaderBytes + frame.body.length
  }
  return { records, state, damage: null }
}

/**
 * Returns the records of a decrypted frame. Frames of an unknown type or version are returned as
 * they are, for the caller to reject.
 */
function recordsIn(content: RawRecord): readonly RawRecord[] {
  const { type, version, payload } = content
  if (type !== batch.type || version !== batch.version) return [content]
  return splitRecords(payload.subarray(syncedBytes)) ?? [content]
}

/**
 * Returns how many bytes of the segment were synced when the frame was written. For an unknown
 * format, all bytes before the frame count as synced.
 */
function syncedBefore({ offset, content: { type, version, payload } }: DecodedFrame): number {
  const hasSyncedLength =
    type === batch.type && version === batch.version && payload.length >= syncedBytes
  return hasSyncedLength ? Buffer.from(payload).readUInt32BE(0) : offset
}

interface DecodedFrame {
  readonly offset: number
  readonly content: RawRecord
  readonly crc: number
  readonly body: Uint8Array
}

/**
 * Reads and decrypts the frame at `offset`. Returns null unless an authentic frame was written for
 * exactly this offset.
 */
function readFrameAt(bytes: Buffer, offset: number, state: SegmentState): DecodedFrame | null {
  if (offset + frameHeaderBytes > bytes.length) return null
  const length = bytes.readUInt32BE(offset)
  const start = offset + frameHeaderBytes
  if (length < prefixBytes + cipherOverheadBytes || length > maxFrameBytes) return null
  if (start + length > bytes.length) return null
  const body = bytes.subarray(start, start + length)
  const prefix = body.subarray(0, prefixBytes)
  if (prefix.readUInt32BE(2) !== state.keyId) return null
  const payload = state.cipher.decrypt(body.subarray(prefixBytes), frameAad(state, offset, prefix))
  if (payload === null) return null
  const content = { type: prefix.readUInt8(0), version: prefix.readUInt8(1), payload }
  return { offset, content, crc: bytes.readUInt32BE(offset + 4), body }
}

/**
 * Whether a write interrupted by a crash explains the damage. Truncating any other damage would
 * discard acknowledged data. Sectors may reach the disk in any order, so intact frames can follow a
 * torn one. But none of them can have been written after the damaged range was synced.
 */
function isTornAt(bytes: Buffer, damagedAt: number, state: SegmentState): boolean {
  let firstIntact: DecodedFrame | null = null
  for (const frame of framesAfter(bytes, damagedAt, state)) {
    if (syncedBefore(frame) > damagedAt) return false
    firstIntact ??= frame
  }
  return firstIntact === null || hasZeroSector(bytes, damagedAt, firstIntact.offset)
}

function* framesAfter(
  bytes: Buffer,
  damagedAt: number,
  state: SegmentState,
): Generator<DecodedFrame> {
  const keyIdBytes = Buffer.alloc(4)
  keyIdBytes.writeUInt32BE(state.keyId)
  let at = bytes.indexOf(keyIdBytes, damagedAt + frameHeaderBytes + prefixBytes)
  while (at >= 0) {
    const frame = readFrameAt(bytes, at - 2 - frameHeaderBytes, state)
    if (frame !== null) yield frame
    at = bytes.indexOf(keyIdBytes, at + 1 + (frame?.body.length ?? 0))
  }
}

/**
 * Whether the range contains a sector of zeros, which is how an unwritten sector reads. Ciphertext
 * is never all zeros, but a length field starts with zeros. So the frame at `to` may begin in the
 * lost sector and still be intact.
 */
function hasZeroSector(bytes: Buffer, from: number, to: number): boolean {
  let last = to
  while (bytes[last] === 0) last++
  for (let start = from; ;) {
    const end = (Math.floor(start / sectorBytes) + 1) * sectorBytes
    if (end > last) return false
    if (bytes.subarray(start, end).every((byte) => byte === 0)) return true
    start = end
  }
}

function prefixOf({ type, version }: Omit<RawRecord, 'payload'>, keyId: number): Buffer {
  const prefix = Buffer.alloc(prefixBytes)
  prefix.writeUInt8(type, 0)
  prefix.writeUInt8(version, 1)
  prefix.writeUInt32BE(keyId, 2)
  return prefix
}

function frameAad(state: SegmentState, offset: number, prefix: Uint8Array): Uint8Array {
  const position = Buffer.alloc(16)
  position.writeBigUInt64BE(BigInt(state.sequence), 0)
  position.writeBigUInt64BE(BigInt(offset), 8)
  return Buffer.concat([position, prefix])
}
