import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { clientPreface, frameFlags, frameTypes } from '#ingress/http/h2/frame.ts'
import { DecodedFields } from '#ingress/http/hpack/decoded-fields.ts'
import { HpackDecoder } from '#ingress/http/hpack/hpack-decoder.ts'
import { eventually } from '#test/support/eventually.ts'

/** Header fields in order. Names may repeat. */
export type FieldPairs = readonly (readonly [name: string, value: string])[]

/** A frame as it is on the wire. */
export interface RawFrame {
  readonly type: number
  readonly flags: number
  readonly streamId: number
  readonly payload: Buffer
}

export function frame(
  type: number,
  flags: number,
  streamId: number,
  payload: Uint8Array = Buffer.alloc(0),
): Buffer {
  const header = Buffer.from([0, 0, 0, type, flags])
  header.writeUIntBE(payload.length, 0, 3)
  return Buffer.concat([header, uint32(streamId), payload])
}

export function uint32(...values: number[]): Buffer {
  const bytes = Buffer.alloc(4 * values.length)
  for (const [at, value] of values.entries()) bytes.writeUInt32BE(value, 4 * at)
  return bytes
}

export const settingsFrame = (id: number, value: number): Buffer =>
  frame(frameTypes.settings, 0, 0, Buffer.concat([Buffer.from([0, id]), uint32(value)]))

/** Encodes fields as literals, exactly as given. Each string must be shorter than 127 bytes. */
export const literals = (fields: FieldPairs): Buffer =>
  Buffer.from(
    fields
      .map((pair) => `\0${pair.map((text) => String.fromCharCode(text.length) + text).join('')}`)
      .join(''),
    'latin1',
  )

export const requestFields = (method = 'GET', path = '/'): FieldPairs => [
  [':method', method],
  [':scheme', 'http'],
  [':authority', 'a.test'],
  [':path', path],
]

export function headersFrame(streamId: number, fields: FieldPairs, endsStream = true): Buffer {
  const flags = frameFlags.endHeaders | (endsStream ? frameFlags.endStream : 0)
  return frame(frameTypes.headers, flags, streamId, literals(fields))
}

export const dataFrame = (streamId: number, data: string, endsStream = true): Buffer =>
  frame(frameTypes.data, endsStream ? frameFlags.endStream : 0, streamId, Buffer.from(data))

const fields = new DecodedFields()

/** One end of an HTTP/2 connection that sends only what the test gives it, and records all frames. */
export class RawHttp2Peer {
  readonly frames: RawFrame[] = []
  readonly socket: Socket
  isEnded = false

  /** Sends the connection preface of its role. */
  constructor(socket: Socket, role: 'client' | 'server', onFrame?: (frame: RawFrame) => void) {
    this.socket = socket.setNoDelay()
    let input = Buffer.alloc(0)
    let at = role === 'server' ? clientPreface.length : 0
    socket.on('data', (data: Buffer) => {
      input = Buffer.concat([input, data])
      while (input.length >= at + 9 && input.length >= at + 9 + input.readUIntBE(at, 3)) {
        const end = at + 9 + input.readUIntBE(at, 3)
        const received = {
          type: input.readUInt8(at + 3),
          flags: input.readUInt8(at + 4),
          streamId: input.readUInt32BE(at + 5),
          payload: input.subarray(at + 9, end),
        }
        at = end
        this.frames.push(received)
        onFrame?.(received)
      }
    })
    for (const event of ['end', 'error']) socket.on(event, () => (this.isEnded = true))
    if (role === 'client') socket.write(clientPreface)
    this.send(frame(frameTypes.settings, 0, 0))
  }

  send(...frames: Buffer[]): void {
    this.socket.write(Buffer.concat(frames))
  }

  all(type: number, streamId = 0): RawFrame[] {
    return this.frames.filter((each) => each.type === type && each.streamId === streamId)
  }

  /** Waits for a frame of a type and a stream: the first such frame, or the one at `index`. */
  received(type: number, streamId = 0, index = 0): Promise<RawFrame> {
    const find = (): RawFrame =>
      this.all(type, streamId)[index] ?? assert.fail(`no frame of type ${type} on ${streamId}`)
    return eventually(find, undefined, 2)
  }

  /** Waits for the response or the reset of a stream, and returns the status or `reset CODE`. */
  outcome(streamId: number): Promise<string> {
    const find = (): string => {
      const ofStream = this.frames.filter((each) => each.streamId === streamId)
      const first =
        ofStream.find(({ type }) => type !== frameTypes.windowUpdate) ?? assert.fail('no frame')
      if (first.type === frameTypes.rstStream) return `reset ${first.payload.readUInt32BE()}`
      fields.begin(65_536)
      assert.ok(new HpackDecoder().decode(first.payload, 0, first.payload.length, fields))
      return String(Buffer.from(fields.bytes.subarray(fields.valueFrom(0), fields.valueTo(0))))
    }
    return eventually(find, undefined, 2)
  }

  /** Waits for a GOAWAY frame, and returns its content. */
  async goAway(index = 0): Promise<{ lastStreamId: number; code: number; reason: string }> {
    const { payload } = await this.received(frameTypes.goAway, 0, index)
    const reason = String(payload.subarray(8))
    return { lastStreamId: payload.readUInt32BE(0), code: payload.readUInt32BE(4), reason }
  }

  /** Resolves when the other end has handled all that was sent before. */
  async roundTrip(): Promise<void> {
    const ackCount = this.all(frameTypes.ping).length
    this.send(frame(frameTypes.ping, 0, 0, Buffer.alloc(8)))
    await this.received(frameTypes.ping, 0, ackCount)
  }

  dataOf(streamId: number): string {
    return String(Buffer.concat(this.all(frameTypes.data, streamId).map(({ payload }) => payload)))
  }
}
