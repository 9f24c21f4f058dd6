import type { LogLine } from '#model/container-status.ts'
import { engineFault } from '../engine-fault.ts'

const headerBytes = 8
/** Docker's messages have at most 16 KiB of text, plus the log driver's attributes. */
const maxFrameBytes = 1024 * 1024
const timestampAfterCr = /(?<=^|\r)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z/g
const space = 0x20
const newline = 0x0a
/** The stream type of a frame with the engine's own error. */
const errorStream = 3
/** The start of that error, by which it is known in a terminal's log. */
const errorPrefix = 'Error grabbing logs: '

/**
 * Parses the response of `GET /containers/{id}/logs` with `timestamps` and `details`. It consists
 * of multiplexed frames, or of bare lines if the container has a terminal.
 *
 * @throws MeshError `engine/refused` if a message exceeds 1 MiB, or if the engine cannot read the log.
 */
export async function* parseDockerLog(
  stream: AsyncIterable<Buffer>,
  isTerminal: boolean,
): AsyncGenerator<LogLine> {
  const next = isTerminal ? terminalSplitter() : nextFrame
  let rest: Buffer = Buffer.alloc(0)
  for await (const chunk of stream) {
    rest = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    for (let raw = next(rest); raw !== null; raw = next(rest)) {
      rest = rest.subarray(raw.length)
      const line = parseMessage(raw)
      if (line !== null) yield line
    }
    if (rest.length > maxFrameBytes) throw engineFault('engine/refused', 'log message is too long')
  }
  const last = isTerminal ? parseMessage({ stream: 'stdout', message: rest }) : null
  if (last !== null) yield last
}

interface RawMessage {
  /** Bytes consumed from the stream, including any header. */
  readonly length: number
  readonly stream: LogLine['stream']
  readonly message: Buffer
}

/**
 * Parses the first frame of a multiplexed log. A frame is `stream(1) zero(3) length(4, big-endian)
 * message`. Returns null if it is incomplete.
 */
function nextFrame(bytes: Buffer): RawMessage | null {
  if (bytes.length < headerBytes) return null
  const length = headerBytes + bytes.readUInt32BE(4)
  if (length > maxFrameBytes) throw engineFault('engine/refused', 'log message is too long')
  if (bytes.length < length) return null
  if (bytes[0] === errorStream) throw logError(bytes.subarray(headerBytes, length))
  const stream = bytes[0] === 1 ? 'stdout' : 'stderr'
  return { length, stream, message: bytes.subarray(headerBytes, length) }
}

/**
 * Returns a function that finds the next message in a terminal's log, which has no frames.
 *
 * The engine cuts a line into messages of 16 KiB and gives each the `time attributes ` prefix of the
 * first. A message therefore ends at a newline or where its prefix repeats. Counting bytes would not
 * do: the json-file driver replaces each byte that is not UTF-8 with three.
 */
function terminalSplitter(): (bytes: Buffer) => RawMessage | null {
  let previousPrefix: Buffer = Buffer.alloc(0)
  return (bytes) => {
    const lineEnd = bytes.indexOf(newline) + 1
    const line = lineEnd === 0 ? bytes : bytes.subarray(0, lineEnd)
    const prefix = line.subarray(0, line.indexOf(space, line.indexOf(space) + 1) + 1)
    let textLength = prefix.length === 0 ? -1 : line.subarray(prefix.length).indexOf(prefix)
    if (prefix.length > 0 && prefix.equals(previousPrefix)) {
      textLength = unterminatedEnd(line, prefix, textLength)
    }
    const length = textLength < 0 ? lineEnd : prefix.length + textLength
    if (length === 0) return null
    previousPrefix = prefix
    return { length, stream: 'stdout', message: bytes.subarray(0, length) }
  }
}

/**
 * Returns the length of a message's text if it ends without a newline, and otherwise `textLength`.
 * The `local` driver of Engine 20.10 drops the newline after the last message of a long line, so
 * the next prefix follows the terminal's CR directly.
 * See `test/findings/docker-local-log-driver-newline.sh`.
 */
function unterminatedEnd(line: Buffer, prefix: Buffer, textLength: number): number {
  const attributes = prefix.toString('latin1', prefix.indexOf(space))
  const text = line.toString('latin1', prefix.length)
  const matches = [...text.matchAll(timestampAfterCr)]
  const end =
    matches.find(({ 0: at, index }) => text.startsWith(attributes, index + at.length))?.index ?? -1
  return end >= 0 && (textLength < 0 || end < textLength) ? end : textLength
}

const logError = (message: Buffer): Error =>
  engineFault('engine/refused', message.toString('utf8', 0, 500).replace(errorPrefix, '').trim())

/** Parses `time attributes text`; null if the prefix is incomplete. */
function parseMessage({ message, stream }: Omit<RawMessage, 'length'>): LogLine | null {
  if (message.toString('latin1', 0, errorPrefix.length) === errorPrefix) throw logError(message)
  const first = message.indexOf(space)
  const second = message.indexOf(space, first + 1)
  if (first < 0 || second < 0) return null
  return {
    at: message.toString('latin1', 0, first),
    stream,
    attributes: message.toString('utf8', first + 1, second),
    text: message.subarray(second + 1),
  }
}
