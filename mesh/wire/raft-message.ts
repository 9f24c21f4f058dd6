/**
 * The binary encoding of Raft messages. They are not JSON, because a busy leader sends thousands of
 * entries a second.
 *
 *     version(1) kind(1) flags(1) eight integers(8 each) context entry count(8) entries [snapshot]
 */
import { assert } from '../base/assert.ts'
import type { ConfState, Entry, EntryKind, Message, MessageKind, Snapshot } from '../raft/types.ts'
import { ByteReader, ByteWriter } from './bytes.ts'
import type { FrameRefused } from './frames.ts'

const version = 2
const flags = { reject: 1, snapshot: 2 } as const
const maxIds = 1000
/** An upper bound on the size of the fixed fields. */
const headBytes = 128
const entryHeadBytes = 21

/** The kinds that may be sent, by wire number. Proposals use a separate protocol. */
const kinds: readonly MessageKind[] = [
  'append',
  'append-response',
  'vote',
  'vote-response',
  'snapshot',
  'heartbeat',
  'heartbeat-response',
  'timeout-now',
  'read-index',
  'read-index-response',
  'pre-vote',
  'pre-vote-response',
]

const entryKinds: readonly EntryKind[] = ['normal', 'conf-change', 'conf-change-v2']

/** Encodes a message. Pass the result to `splitRaftMessage` to get frames. */
export function encodeRaftMessage(message: Message): Uint8Array {
  const { kind, context, entries, snapshot, reject } = message
  const data = entries.reduce((sum, entry) => sum + entry.data.length + entryHeadBytes, 0)
  const writer = new ByteWriter(headBytes + context.length + data)
  writer.byte(version)
  // A kind that must not be sent encodes as 0xff, which the receiver refuses.
  writer.byte(kinds.indexOf(kind) & 0xff)
  writer.byte((reject ? flags.reject : 0) | (snapshot === null ? 0 : flags.snapshot))
  writer.uint53(message.to)
  writer.uint53(message.from)
  writer.uint53(message.term)
  writer.uint53(message.logTerm)
  writer.uint53(message.index)
  writer.uint53(message.commit)
  writer.uint53(message.vote)
  writer.uint53(message.rejectHint)
  writer.lengthPrefixed(context)
  writer.uint53(entries.length)
  for (const entry of entries) writeEntry(writer, entry)
  if (snapshot !== null) writeSnapshot(writer, snapshot)
  return writer.finish()
}

/** Decodes a message, whose byte fields are views of `frame`. It never throws. */
export function decodeRaftMessage(frame: Uint8Array): Message | FrameRefused {
  const reader = new ByteReader(frame)
  if (reader.byte() !== version) return { refused: 'version' }
  const kind = kinds[reader.byte()]
  if (kind === undefined) return { refused: 'kind' }
  const flagBits = reader.byte()
  const message: Message = {
    kind,
    reject: (flagBits & flags.reject) !== 0,
    to: reader.uint53(),
    from: reader.uint53(),
    term: reader.uint53(),
    logTerm: reader.uint53(),
    index: reader.uint53(),
    commit: reader.uint53(),
    vote: reader.uint53(),
    rejectHint: reader.uint53(),
    context: reader.lengthPrefixed(),
    entries: readMany(reader, reader.count(entryHeadBytes), readEntry),
    snapshot: (flagBits & flags.snapshot) === 0 ? null : readSnapshot(reader),
  }
  return reader.isComplete ? message : { refused: 'length' }
}

function writeEntry(writer: ByteWriter, { kind, term, index, data }: Entry): void {
  writer.byte(entryKinds.indexOf(kind))
  writer.uint53(term)
  writer.uint53(index)
  writer.lengthPrefixed(data)
}

function readEntry(reader: ByteReader): Entry {
  const kind = entryKinds[reader.byte()] ?? reader.fail('normal')
  return { kind, term: reader.uint53(), index: reader.uint53(), data: reader.lengthPrefixed() }
}

function writeSnapshot(writer: ByteWriter, { meta, data }: Snapshot): void {
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = meta.confState
  writer.uint53(meta.index)
  writer.uint53(meta.term)
  for (const ids of [voters, votersOutgoing, learners, learnersNext]) {
    writer.uint53(ids.length)
    for (const id of ids) writer.uint53(id)
  }
  writer.byte(autoLeave ? 1 : 0)
  writer.lengthPrefixed(data)
}

function readSnapshot(reader: ByteReader): Snapshot {
  const index = reader.uint53()
  const term = reader.uint53()
  const confState: ConfState = {
    voters: readIds(reader),
    votersOutgoing: readIds(reader),
    learners: readIds(reader),
    learnersNext: readIds(reader),
    autoLeave: reader.byte() !== 0,
  }
  return { meta: { index, term, confState }, data: reader.lengthPrefixed() }
}

const readIds = (reader: ByteReader): readonly number[] =>
  readMany(reader, reader.count(8, maxIds), () => reader.uint53())

function readMany<T>(reader: ByteReader, count: number, read: (reader: ByteReader) => T): T[] {
  const items: T[] = []
  for (let at = 0; at < count; at++) items.push(read(reader))
  return items
}

/** The most bytes of a message that one frame carries. Longer messages are split. */
export const maxRaftPartBytes: number = 512 * 1024
const maxParts = 1024
const partHeaderBytes = 12

/** Splits a message into frames of id(4) number(4) count(4) part. They must arrive in order. */
export function splitRaftMessage(bytes: Uint8Array, id: number): Uint8Array[] {
  const count = Math.max(1, Math.ceil(bytes.length / maxRaftPartBytes))
  assert(count <= maxParts, 'a Raft message must not exceed the maximum number of parts')
  if (count === 1) return [frameOf(bytes, { id, number: 0, count })]
  return Array.from({ length: count }, (_, number) => {
    const part = bytes.subarray(number * maxRaftPartBytes, (number + 1) * maxRaftPartBytes)
    return frameOf(part, { id, number, count })
  })
}

function frameOf(
  part: Uint8Array,
  { id, number, count }: { id: number; number: number; count: number },
): Uint8Array {
  const frame = Buffer.allocUnsafe(partHeaderBytes + part.length)
  frame.writeUInt32BE(id, 0)
  frame.writeUInt32BE(number, 4)
  frame.writeUInt32BE(count, 8)
  frame.set(part, partHeaderBytes)
  return frame
}

/** Reassembles the messages of one peer from their parts. It buffers at most one message. */
export class RaftAssembler {
  #id = -1
  #count = 0
  #parts: Uint8Array[] = []

  /** Returns the message when its last part arrives. Returns null before, or if a part is lost. */
  push(frame: Uint8Array): Uint8Array | null {
    if (frame.length < partHeaderBytes) return null
    const view = new DataView(frame.buffer, frame.byteOffset, frame.byteLength)
    const id = view.getUint32(0)
    const number = view.getUint32(4)
    const count = view.getUint32(8)
    const part = frame.subarray(partHeaderBytes)
    if (count === 1) return number === 0 ? part : null
    if (count > maxParts || part.length > maxRaftPartBytes) return null
    if (number === 0) this.#begin(id, count)
    if (id !== this.#id || count !== this.#count || number !== this.#parts.length) return null
    this.#parts.push(part)
    if (this.#parts.length < count) return null
    const message = Buffer.concat(this.#parts)
    this.#begin(-1, 0)
    return message
  }

  #begin(id: number, count: number): void {
    this.#id = id
    this.#count = count
    this.#parts = []
  }
}
