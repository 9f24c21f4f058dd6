import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { bridgeMac, remoteMac } from '#model/network.ts'
import { AddressMap } from '#ingress/overlay/address-map.ts'
import { Forwarder } from '#ingress/overlay/forwarder.ts'
import { flowHash } from '#ingress/overlay/packet.ts'
import { maxWaitingSyns, parseVips } from '#ingress/overlay/waiting-syns.ts'
import { dropReasons } from '#wire/ingress-series.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import {
  checksumOf,
  endpointAt,
  ipBytes,
  ipPacket,
  macBytes,
  networkOf,
  peerFrame,
  tapFrame,
  testNodes,
  udpDatagram,
  type TestPacket,
} from '#test/support/overlay/frames.ts'

const { self, peer, third } = testNodes
// Above 128.0.0.0, so that the addresses are negative as 32-bit integers.
const at = (host: number): string => `192.168.7.${host}`
const [gateway, local, remote, down, localDown, reused, vip] = [1, 2, 3, 4, 5, 6, 200].map(at) as [
  string,
  string,
  string,
  string,
  string,
  string,
  string,
]
const network = networkOf('front', '192.168.7', {
  endpoints: [
    endpointAt(self, local, 'starting'),
    endpointAt(peer, remote, 'draining'),
    endpointAt(peer, down, 'down'),
    endpointAt(self, localDown, 'down'),
    endpointAt(third, reused),
    endpointAt(peer, reused, 'down'),
    endpointAt(self, '10.0.0.1'),
  ],
  ranges: [
    { node: peer, range: `${at(128)}/26` },
    { node: self, range: `${at(192)}/26` },
  ],
  services: [{ id: 's', name: 's', aliases: [], vip }],
})
const beyond = '203.0.113.9'
const otherNetwork = '10.5.0.2'
const containerMac = '02:42:00:00:00:02'

const macOf = (address: string): string => `02:6d:66:${ipBytes(address).toString('hex', 1)}`
const macsOf = (to: string, from: string): Buffer => Buffer.concat([macBytes(to), macBytes(from)])
const bridgeFrame = (packet: TestPacket, to = remoteMac, from = containerMac): Buffer =>
  tapFrame(macsOf(to, from), ipPacket(packet))

function arpFrame(
  operation: number,
  macs: { to: string; from: string; sender: string; target: string },
  sender: string,
  target: string,
): Buffer {
  const start = Buffer.from([0, 1, 8, 0, 6, 4, 0, operation])
  const fields = [macBytes(macs.sender), ipBytes(sender), macBytes(macs.target), ipBytes(target)]
  return tapFrame(macsOf(macs.to, macs.from), Buffer.concat([start, ...fields]), 0x0806)
}

const requestMacs = {
  to: 'ff:ff:ff:ff:ff:ff',
  from: containerMac,
  sender: containerMac,
  target: '00:00:00:00:00:00',
}

function setUp() {
  const clock = new FakeClock()
  const written: Buffer[] = []
  const sent: [NodeId, Buffer][] = []
  const forwarder = new Forwarder(network.id, new AddressMap(network, self), {
    clock,
    writeToTap: (bytes, offset, length) =>
      written.push(Buffer.from(bytes.subarray(offset, offset + length))) > 0,
    isForged: (_node, source) => source === ipBytes(otherNetwork).readInt32BE(),
    sendToPeer: (node, bytes, length) => {
      sent.push([node, Buffer.from(bytes.subarray(0, length))])
      return null
    },
  })
  return {
    clock,
    written,
    setWaiting: (...vips: string[]) => forwarder.setWaitingVips(parseVips(vips)),
    sent,
    fromBridge: (frame: Buffer) => forwarder.fromBridge(frame, frame.length),
    fromPeer: (frame: Buffer, from = peer) =>
      forwarder.fromPeer(from, Buffer.concat([Buffer.alloc(3), frame]), 3, frame.length),
    drops: () => dropReasons.filter((_, index) => forwarder.stats.snapshot().drops[index] !== 0),
  }
}

test('sends a packet to the owner of its destination, whatever its MAC address', () => {
  const { fromBridge, sent, drops } = setUp()
  const packets = [remote, at(130), reused].map((to) => ({ from: local, to }))
  for (const packet of packets) fromBridge(bridgeFrame(packet, '02:42:00:00:00:09'))
  const nodes = [peer, peer, third]
  assert.deepEqual(
    sent,
    packets.map((packet, index) => [nodes[index], peerFrame(network.id, packet)]),
  )
  assert.deepEqual(drops(), [])
})

test('sends nothing but unicast IPv4 between endpoints', () => {
  const cases = [
    ['unsupported', bridgeFrame({ from: local, to: remote }, 'ff:ff:ff:ff:ff:ff')],
    ['unsupported', bridgeFrame({ from: local, to: '224.0.0.1' }, '01:00:5e:00:00:01')],
    ['unsupported', tapFrame(macsOf(remoteMac, containerMac), Buffer.alloc(40), 0x86dd)],
    ['no-route', bridgeFrame({ from: local, to: at(9) })],
    ['no-route', bridgeFrame({ from: local, to: beyond }, '02:42:00:00:00:03')],
    ['wrong-source', bridgeFrame({ from: beyond, to: remote }, macOf(remote), bridgeMac)],
    ['wrong-source', bridgeFrame({ from: reused, to: beyond }, macOf(remote))],
    ['wrong-source', bridgeFrame({ from: gateway, to: remote })],
    ['wrong-source', bridgeFrame({ from: reused, to: remote })],
  ] as const
  for (const [reason, frame] of cases) {
    const { fromBridge, sent, written, drops } = setUp()
    fromBridge(frame)
    assert.deepEqual([drops(), sent, written], [[reason], [], []])
  }
})

test('addresses a packet from a peer to the bridge', () => {
  const { fromPeer, written } = setUp()
  const packets = [
    { from: remote, to: local },
    { from: at(130), to: at(192) },
  ]
  for (const packet of packets) assert.ok(fromPeer(peerFrame(network.id, packet)))
  assert.deepEqual(
    written,
    packets.map((packet) => bridgeFrame(packet, bridgeMac, macOf(packet.from))),
  )
})

test('drops a packet unless the peer owns its source and this node its destination', () => {
  const cases = [
    ...[local, reused, down, gateway, vip, at(9), '10.9.9.9'].map((from) => [
      'wrong-source',
      from,
      local,
    ]),
    ...[gateway, vip, at(0), at(255), reused, at(130), '10.0.0.1', '127.0.0.1'].map((to) => [
      'wrong-destination',
      remote,
      to,
    ]),
    ['endpoint-down', remote, localDown],
  ]
  for (const [reason, from = '', to = ''] of cases) {
    const { fromPeer, written, drops } = setUp()
    assert.equal(fromPeer(peerFrame(network.id, { from, to })), false)
    assert.deepEqual([drops(), written], [[reason], []], `${from} to ${to}`)
  }
})

const routedFrame = (packet: TestPacket, nextHop: string): Buffer =>
  tapFrame(
    Buffer.from(network.id.slice(0, 12)),
    Buffer.concat([ipPacket(packet), ipBytes(nextHop)]),
    0x88b5,
  )

test('carries packets to and from a router, and delivers them past the host', () => {
  const { fromBridge, fromPeer, sent, written } = setUp()
  fromBridge(bridgeFrame({ from: local, to: beyond }, macOf(reused)))
  fromBridge(bridgeFrame({ from: beyond, to: remote }, macOf(remote)))
  assert.deepEqual(sent, [
    [third, routedFrame({ from: local, to: beyond }, reused)],
    [peer, routedFrame({ from: beyond, to: remote }, remote)],
  ])
  fromPeer(routedFrame({ from: remote, to: beyond }, local))
  fromPeer(routedFrame({ from: beyond, to: local }, local))
  assert.deepEqual(written, [
    bridgeFrame({ from: remote, to: beyond }, macOf(local), macOf(remote)),
    bridgeFrame({ from: beyond, to: local }, macOf(local), remoteMac),
  ])
})

test('a router cannot pose as a container of another node, nor reach the host', () => {
  const cases: (readonly [reason: string, from: string, to: string, nextHop: string])[] = [
    ...[local, reused, gateway, vip, at(9), otherNetwork, '127.0.0.1'].map(
      (from) => ['wrong-source', from, local, local] as const,
    ),
    ...[gateway, vip, reused, beyond].map(
      (hop) => ['wrong-destination', remote, beyond, hop] as const,
    ),
    ...[gateway, vip, '127.0.0.1'].map((to) => ['wrong-destination', remote, to, local] as const),
    ['endpoint-down', remote, beyond, localDown],
  ]
  for (const [reason, from, to, nextHop] of cases) {
    const { fromPeer, written, drops } = setUp()
    fromPeer(routedFrame({ from, to }, nextHop))
    assert.deepEqual([drops(), written], [[reason], []], `${from} to ${to} via ${nextHop}`)
  }
  const { fromPeer, drops } = setUp()
  fromPeer(routedFrame({ from: beyond, to: local }, local), nodeId('d'.repeat(25)))
  assert.deepEqual(drops(), ['wrong-source'], 'a node without a container on the network')
})

const segment = (): Buffer => {
  const frame = peerFrame(network.id, {
    from: remote,
    to: local,
    protocol: 6,
    body: Buffer.alloc(100),
  })
  frame.set([1, 1, 54, 0, 40, 0, 34, 0, 16, 0])
  return frame
}

test('drops a packet whose lengths or offload instructions are out of bounds', () => {
  assert.ok(setUp().fromPeer(segment()))
  const changes: Record<string, [offset: number, value: number]> = {
    'unknown flag': [0, 4],
    'unknown GSO type': [1, 3],
    'header length beyond the frame': [3, 1],
    'no segment size': [4, 0],
    'checksum inside the IP header': [6, 14],
    'checksum beyond the packet': [8, 99],
    'another EtherType': [22, 0x81],
    'another IP version': [24, 0x65],
    'short IP header': [24, 0x44],
    'total length beyond the frame': [27, 121],
    'total length below the header': [27, 19],
    'TCP segmentation of UDP': [33, 17],
  }
  for (const [name, [offset, value]] of Object.entries(changes)) {
    const { fromPeer, written, drops } = setUp()
    fromPeer(segment().fill(value, offset, offset + 1))
    assert.deepEqual([drops(), written], [['malformed'], []], name)
  }
})

const replyMacs = (mac: string) => ({
  to: containerMac,
  from: mac,
  sender: mac,
  target: containerMac,
})

test('replies to ARP only for addresses of other nodes', () => {
  const { fromBridge, written } = setUp()
  for (const target of [local, gateway, vip, at(9), at(193), remote, down, at(130)]) {
    fromBridge(arpFrame(1, requestMacs, local, target))
  }
  // A probe, an announcement and a reply.
  fromBridge(arpFrame(1, requestMacs, '0.0.0.0', remote))
  fromBridge(arpFrame(1, requestMacs, remote, remote))
  fromBridge(arpFrame(2, requestMacs, local, remote))
  assert.deepEqual(
    written,
    [remote, down, at(130)].map((address) =>
      arpFrame(2, replyMacs(macOf(address)), address, local),
    ),
  )
})

test('reports an endpoint that is down with ICMP, at a limited rate', () => {
  const { fromBridge, written, sent, clock } = setUp()
  const packet = { from: local, to: down, body: udpDatagram(5, 6, 'payload') }
  for (let count = 0; count < 500; count++) fromBridge(bridgeFrame(packet))
  const body = Buffer.concat([
    Buffer.from([3, 1, 0, 0, 0, 0, 0, 0]),
    ipPacket(packet).subarray(0, 28),
  ])
  body.writeUInt16BE(checksumOf(body), 2)
  assert.deepEqual(
    written[0],
    bridgeFrame({ from: down, to: local, protocol: 1, body }, bridgeMac, remoteMac),
  )
  assert.deepEqual([written.length, sent], [50, []])
  clock.advance(1000)
  fromBridge(bridgeFrame({ from: local, to: down, protocol: 1, body }))
  assert.equal(written.length, 50, 'an ICMP error causes no other')
  fromBridge(bridgeFrame(packet))
  assert.equal(written.length, 51)
})

const errorAbout = (to: string, type = 3) => ({
  from: gateway,
  to: remote,
  protocol: 1,
  body: Buffer.concat([Buffer.from([type, 1, 0, 0, 0, 0, 0, 0]), ipPacket({ from: remote, to })]),
})

test("sends the gateway's ICMP errors from the address that they concern", () => {
  const { fromBridge, sent } = setUp()
  for (const packet of [errorAbout(local), errorAbout(reused), errorAbout(local, 5)]) {
    fromBridge(bridgeFrame(packet))
  }
  assert.deepEqual(sent, [[peer, peerFrame(network.id, { ...errorAbout(local), from: local })]])
})

test('returns a frame for a local address to the bridge, unless it was flooded', () => {
  const { fromBridge, written } = setUp()
  const packet = { from: at(192), to: local }
  const returned = bridgeFrame(packet, bridgeMac, remoteMac)
  fromBridge(bridgeFrame(packet, '02:42:00:00:00:09'))
  fromBridge(bridgeFrame(packet))
  fromBridge(bridgeFrame(packet, macOf(local)))
  assert.deepEqual(written.splice(0), [returned, returned])
  fromBridge(bridgeFrame(packet, remoteMac, bridgeMac))
  const macs = { ...requestMacs, from: remoteMac, sender: bridgeMac }
  assert.deepEqual(written, [arpFrame(1, macs, gateway, local), returned])
})

const hashOf = (from: string, to: string, ports: [number, number], fragment = 0): number => {
  const frame = bridgeFrame({ from, to, body: udpDatagram(...ports) })
  frame.writeUInt16BE(fragment, 30)
  return flowHash(frame, 0)
}

test('hashes both directions of a flow alike, and all fragments alike', () => {
  assert.equal(hashOf(local, remote, [40_000, 80]), hashOf(remote, local, [80, 40_000]))
  assert.equal(hashOf(local, remote, [1, 2], 0x2000), hashOf(local, remote, [3, 4], 185))
  const odd = Array.from({ length: 1000 }, (_, port) =>
    hashOf(local, remote, [2 * port, 80]),
  ).filter((hash) => hash % 2 === 1)
  assert.ok(odd.length > 400 && odd.length < 600, `${odd.length} of 1000 hashes are odd`)
})

/** A TCP segment from `local` to the virtual IP. The default flags are those of a SYN. */
function toVip(port: number, { flags = 0x02, data = '', from = local } = {}): TestPacket {
  const body = Buffer.concat([Buffer.alloc(20), Buffer.from(data)])
  body.writeUInt16BE(port, 0)
  body.set([0x50, flags], 12)
  return { from, to: vip, protocol: 6, body }
}

test('keeps one SYN of each connection to a waiting virtual IP, and hands it to the host afterwards', () => {
  const { fromBridge, setWaiting, written, drops } = setUp()
  setWaiting(vip)
  for (const port of [1, 2, 1]) fromBridge(bridgeFrame(toVip(port)))
  setWaiting(vip, at(201))
  assert.deepEqual([written.length, drops()], [0, []])

  setWaiting()
  setWaiting()
  assert.deepEqual(
    written,
    [2, 1].map((port) => bridgeFrame(toVip(port), bridgeMac, remoteMac)),
  )
})

test('keeps only bare SYNs of local containers, and only so many', () => {
  const { fromBridge, setWaiting, written } = setUp()
  fromBridge(bridgeFrame(toVip(1)))
  setWaiting(vip)
  for (const options of [{ flags: 0x12 }, { data: 'early' }, { from: remote }]) {
    fromBridge(bridgeFrame(toVip(1, options)))
  }
  fromBridge(bridgeFrame({ from: local, to: vip }))
  setWaiting()
  assert.equal(written.length, 0)

  setWaiting(vip)
  for (let port = 0; port <= maxWaitingSyns; port++) fromBridge(bridgeFrame(toVip(port)))
  setWaiting()
  assert.equal(written.length, maxWaitingSyns)
})
