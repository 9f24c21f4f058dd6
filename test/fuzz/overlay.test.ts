// Fuzzes what the overlay reads from other nodes and from containers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AddressMap } from '#ingress/overlay/address-map.ts'
import { Forwarder } from '#ingress/overlay/forwarder.ts'
import { PacketFrameDecoder } from '#ingress/overlay/packet-frame.ts'
import { FakeClock } from '../support/fakes/fake-clock.ts'
import { chunked, fuzzTest, type FuzzTarget } from '../support/fuzz.ts'
import {
  endpointAt,
  ipBytes,
  ipPacket,
  networkOf,
  peerFrame,
  tapFrame,
  testNodes,
  withHeader,
} from '../support/overlay/frames.ts'

const { self, peer } = testNodes
const gateway = '10.60.0.1'
const local = '10.60.0.2'
const remote = '10.60.0.3'
const down = '10.60.0.4'
const network = networkOf('front', '10.60.0', {
  endpoints: [endpointAt(self, local), endpointAt(peer, remote), endpointAt(peer, down, 'down')],
})
const addresses = new AddressMap(network, self)

const datagram = peerFrame(network.id, { from: remote, to: local })
const segment = peerFrame(network.id, {
  from: remote,
  to: local,
  protocol: 6,
  body: Buffer.alloc(200),
})
segment.set([1, 1, 54, 0, 40, 0, 34, 0, 16, 0])

function decodeStream(chunks: readonly Uint8Array[]) {
  const frames: (Buffer | number | 'goaway')[] = []
  const decoder = new PacketFrameDecoder({
    onPacket: (bytes, offset, length) => {
      assert.ok(offset + length <= bytes.length)
      frames.push(Buffer.from(bytes.subarray(offset, offset + length)))
    },
    onGoaway: () => void frames.push('goaway'),
    onPin: (flow) => void frames.push(flow),
  })
  return {
    frames,
    isValid: chunks.map((chunk) => decoder.push(chunk, chunk.length)).every(Boolean),
  }
}

const stream = Buffer.concat([
  withHeader(datagram),
  withHeader(Buffer.alloc(0), 2),
  withHeader(segment),
  withHeader(Buffer.from([1, 2]), 4),
  withHeader(Buffer.alloc(0), 3),
])

const streams: FuzzTarget = {
  name: 'packet frames',
  corpus: [withHeader(datagram), stream],
  decode: (bytes, random) => {
    const whole = decodeStream([bytes])
    assert.deepEqual(decodeStream(chunked(bytes, random)), whole)
    return whole.isValid
  },
}

/** Runs `action` on a forwarder, and returns the frames that it passes on. */
function forward(action: (forwarder: Forwarder) => void) {
  const written: Buffer[] = []
  const sent: Buffer[] = []
  action(
    new Forwarder(network.id, addresses, {
      clock: new FakeClock(),
      writeToTap: (bytes, offset, length) => {
        assert.ok(offset + length <= bytes.length)
        return written.push(Buffer.from(bytes.subarray(offset, offset + length))) > 0
      },
      isForged: () => false,
      sendToPeer: (_node, bytes, length) => {
        sent.push(Buffer.from(bytes.subarray(0, length)))
        return null
      },
    }),
  )
  return { written, sent }
}

function assertPacket(frame: Buffer, from: string, to: string): void {
  assert.deepEqual(frame.subarray(36, 44), Buffer.concat([ipBytes(from), ipBytes(to)]))
  assert.equal(frame.readUInt16BE(22), 0x0800)
  assert.ok(24 + frame.readUInt16BE(26) <= frame.length)
  if ((frame.readUInt8(0) & 1) === 0) return
  const checksumAt = 10 + frame.readUInt16LE(6) + frame.readUInt16LE(8)
  assert.ok(checksumAt >= 44 && checksumAt + 2 <= frame.length)
}

const fromPeers: FuzzTarget = {
  name: 'packets from a peer',
  corpus: [datagram, segment],
  decode: (bytes) => {
    const { written, sent } = forward((each) =>
      each.fromPeer(peer, Buffer.from(bytes), 0, bytes.length),
    )
    assert.deepEqual(sent, [])
    for (const frame of written) assertPacket(frame, remote, local)
    return written.length > 0
  },
}

const macs = Buffer.from('026d65736802026d65736801', 'hex')
const icmpError = Buffer.concat([
  Buffer.from([3, 1, 0, 0, 0, 0, 0, 0]),
  ipPacket({ from: remote, to: local }),
])
const arpRequest = Buffer.from('00010800060400010242000000020a3c00020000000000000a3c0003', 'hex')

const fromBridges: FuzzTarget = {
  name: 'frames from a bridge',
  corpus: [
    ...[remote, down, local].map((to) => tapFrame(macs, ipPacket({ from: local, to }))),
    tapFrame(macs, ipPacket({ from: gateway, to: remote, protocol: 1, body: icmpError })),
    tapFrame(macs, arpRequest, 0x0806),
  ],
  decode: (bytes) => {
    const { written, sent } = forward((each) => each.fromBridge(Buffer.from(bytes), bytes.length))
    for (const frame of sent) {
      if (frame.readUInt16BE(22) === 0x0800) assertPacket(frame, local, remote)
      else assert.deepEqual(frame.subarray(-4), ipBytes(remote), 'the next hop of a routed packet')
    }
    return written.length + sent.length > 0
  },
}

test('decodes a stream of frames byte by byte', () => {
  assert.deepEqual(decodeStream([...stream].map((byte) => Uint8Array.of(byte))), {
    frames: [datagram, segment, 0x0102, 'goaway'],
    isValid: true,
  })
})

for (const target of [streams, fromPeers, fromBridges]) {
  test(`fuzzes ${target.name}`, (t) => fuzzTest(t, target))
}
