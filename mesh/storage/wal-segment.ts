import { randomBytes } from 'node:crypto'
import { crc32c } from './crc32c.ts'
import { sealOverheadBytes, type Sealer, type StorageKey } from './storage-key.ts'
import { joinRecords, splitRecords, type RawRecord } from './wal-record.ts'

/**
 * One file of the log. It opens with a header in the clear:
 *
 *     magic(8) sequence(8) key id(4) chain(4) salt(16) crc(4)
 *
 * where `chain` is the checksum at which the segment before it ended, then frames:
 *
 *     length(4) crc(4) type(1) version(1) key id(4) sealed payload
 *
 * where `length` counts what follows the checksum, which continues the frame before it. Sealing
 * binds each frame to its segment and offset. What is written together is sealed together, in
 * frames of type `batch`, whose payload is
 *
 *     synced(4) records
 *
 * where `synced` is the length of the segment that was on the disk for sure when the frame was
 * written. An older meshd wrote batches of version 1, without it, and before them frames of the
 * types that records have, with one record each.
 */
export interface SegmentHeader {
  readonly sequence: number
  readonly keyId: number
  readonly chain: number
  readonly salt: Uint8Array
}

export interface SegmentState {
  readonly sequence: number
  readonly sealer: Sealer
  readonly keyId: number
  /** Where the next frame goes, and the checksum that it continues. */
  offset: number
  chain: number
  /** Up to here it is on the disk, whatever happens. */
  synced: number
}

/** What ends the reading of a segment before its end. */
export type Damage = { readonly offset: number; readonly isTorn: boolean }

const magic = Buffer.from('MESHWAL1')
const saltBytes = 16
export const segmentHeaderBytes = 44
const frameBytes = 8
const prefixBytes = 6
const frameBytesMax = 64 * 1024 * 1024
const batch = { type: 4, version: 2 } as const
const syncedBytes = 4
/** What a disk writes whole or not at all; some have larger ones, of as many of these. */
const sectorBytes = 512
const purpose = 'write-ahead log'

export const segmentName = (sequence: number): string =>
  `${sequence.toString(16).padStart(16, '0')}.wal`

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
  const sealer = key.sealerFor(salt, purpose)
  const place = { offset: segmentHeaderBytes, chain: crc, synced: 0 }
  return { header, state: { sequence, sealer, keyId: key.id, ...place } }
}

/** Null when the header is damaged or cut short. */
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

/** Continues `state` by records that are read again all or none, and answers with their bytes. */
export function sealRecords(state: SegmentState, records: readonly RawRecord[]): Uint8Array {
  const synced = Buffer.allocUnsafe(syncedBytes)
  synced.writeUInt32BE(state.synced)
  const prefix = prefixOf(batch, state.keyId)
  const about = aboutFrame(state, state.offset, prefix)
  const body = [prefix, ...state.sealer.sealParts([synced, joinRecords(records)], about)]
  const frame = Buffer.concat([Buffer.allocUnsafe(frameBytes), ...body])
  const crc = crc32c(frame.subarray(frameBytes), state.chain)
  frame.writeUInt32BE(frame.length - frameBytes, 0)
  frame.writeUInt32BE(crc, 4)
  state.chain = crc
  state.offset += frame.length
  return frame
}

/** All records of a segment, and the state to continue it from; damage when it does not end well. */
export function readSegment(
  file: Uint8Array,
  header: SegmentHeader,
  key: StorageKey,
): { readonly records: RawRecord[]; readonly state: SegmentState; readonly damage: Damage | null } {
  const bytes = Buffer.from(file.buffer, file.byteOffset, file.byteLength)
  const state: SegmentState = {
    sequence: header.sequence,
    sealer: key.sealerFor(header.salt, purpose),
    keyId: header.keyId,
    offset: segmentHeaderBytes,
    chain: bytes.readUInt32BE(40),
    synced: 0,
  }
  const records: RawRecord[] = []
  while (state.offset < bytes.length) {
    const found = frameAt(bytes, state.offset, state)
    if (found === null || found.crc !== crc32c(found.body, state.chain)) {
      const damage = { offset: state.offset, isTorn: isTornAt(bytes, state.offset, state) }
      return { records, state, damage }
    }
    records.push(...recordsIn(found.content))
    state.synced = syncedBefore(found)
    state.chain = found.crc
    state.offset += frameBytes + found.body.length
  }
  return { records, state, damage: null }
}

/** What a newer meshd wrote is passed on as it is, for its reader to refuse. */
function recordsIn(content: RawRecord): readonly RawRecord[] {
  const { type, version, payload } = content
  if (type !== batch.type || version > batch.version) return [content]
  return splitRecords(version === 1 ? payload : payload.subarray(syncedBytes)) ?? [content]
}

/** An older meshd did not tell: as if everything before the frame had been. */
function syncedBefore({ offset, content: { type, version, payload } }: FoundFrame): number {
  const isTold = type === batch.type && version === batch.version && payload.length >= syncedBytes
  return isTold ? Buffer.from(payload).readUInt32BE(0) : offset
}

interface FoundFrame {
  readonly offset: number
  readonly content: RawRecord
  readonly crc: number
  readonly body: Uint8Array
}

/** What was sealed for exactly this place; null when there is nothing. */
function frameAt(bytes: Buffer, offset: number, state: SegmentState): FoundFrame | null {
  if (offset + frameBytes > bytes.length) return null
  const length = bytes.readUInt32BE(offset)
  const start = offset + frameBytes
  if (length < prefixBytes + sealOverheadBytes || length > frameBytesMax) return null
  if (start + length > bytes.length) return null
  const body = bytes.subarray(start, start + length)
  const prefix = body.subarray(0, prefixBytes)
  if (prefix.readUInt32BE(2) !== state.keyId) return null
  const payload = state.sealer.open(body.subarray(prefixBytes), aboutFrame(state, offset, prefix))
  if (payload === null) return null
  const content = { type: prefix.readUInt8(0), version: prefix.readUInt8(1), payload }
  return { offset, content, crc: bytes.readUInt32BE(offset + 4), body }
}

/**
 * Whether a write that a crash cut short explains the damage: cutting anything else off would throw
 * away what was promised to be kept. Of such a write any sector may be missing, also when something
 * whole stands behind it; but nothing can that was written when the damaged part had been synced.
 */
function isTornAt(bytes: Buffer, damagedAt: number, state: SegmentState): boolean {
  let firstWhole: FoundFrame | null = null
  for (const frame of framesBehind(bytes, damagedAt, state)) {
    if (syncedBefore(frame) > damagedAt) return false
    firstWhole ??= frame
  }
  return firstWhole === null || lacksSector(bytes, damagedAt, firstWhole.offset)
}

function* framesBehind(
  bytes: Buffer,
  damagedAt: number,
  state: SegmentState,
): Generator<FoundFrame> {
  const mark = Buffer.alloc(4)
  mark.writeUInt32BE(state.keyId)
  let at = bytes.indexOf(mark, damagedAt + frameBytes + prefixBytes)
  while (at >= 0) {
    const frame = frameAt(bytes, at - 2 - frameBytes, state)
    if (frame !== null) yield frame
    at = bytes.indexOf(mark, at + 1 + (frame?.body.length ?? 0))
  }
}

/**
 * A sector that never arrived reads as zeros. Nothing that is sealed does, only the first bytes of a
 * length: the frame at `to` may begin in the lost sector and be whole nevertheless.
 */
function lacksSector(bytes: Buffer, from: number, to: number): boolean {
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

function aboutFrame(state: SegmentState, offset: number, prefix: Uint8Array): Uint8Array {
  const place = Buffer.alloc(16)
  place.writeBigUInt64BE(BigInt(state.sequence), 0)
  place.writeBigUInt64BE(BigInt(offset), 8)
  return Buffer.concat([place, prefix])
}
