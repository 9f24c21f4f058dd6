import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { afterEach, test } from 'node:test'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { silentLog } from '#mesh/base/log.ts'
import { EncryptedUdp } from '#mesh/transport/udp/encrypted-udp.ts'
import { maxPacketBytes, maxPayloadBytes, PacketCipher } from '#mesh/transport/udp/packet-cipher.ts'
import { ReplayWindows } from '#mesh/transport/udp/replay-window.ts'

const keyOf = (byte: number): Uint8Array => new Uint8Array(32).fill(byte)
const payload = Uint8Array.of(1, 2, 3)

const open: EncryptedUdp[] = []

afterEach(async () => {
  await Promise.all(open.splice(0).map((datagrams) => datagrams.close()))
})

async function datagrams(...keys: Uint8Array[]): Promise<EncryptedUdp> {
  const listen = { host: '127.0.0.1', port: 0 }
  const opened = await EncryptedUdp.open({ listen, keys }, { log: silentLog })
  open.push(opened)
  return opened
}

test('only a keyring that holds the key decrypts a packet', () => {
  const packet = new PacketCipher([keyOf(1)]).encrypt(payload)
  assert.deepEqual(new PacketCipher([keyOf(1)]).decrypt(packet), payload)
  assert.deepEqual(new PacketCipher([keyOf(2), keyOf(1)]).decrypt(packet), payload)
  assert.equal(new PacketCipher([keyOf(2)]).decrypt(packet), null)
})

test('rejects a packet that is truncated or has any byte changed', () => {
  const packet = new PacketCipher([keyOf(1)]).encrypt(payload)
  const receiver = new PacketCipher([keyOf(1)])
  for (let at = 0; at < packet.length; at++) {
    const changed = Uint8Array.from(packet)
    changed[at] = (changed[at] ?? 0) ^ 0x80
    assert.equal(receiver.decrypt(changed), null, `byte ${at}`)
    assert.equal(receiver.decrypt(packet.subarray(0, at)), null, `cut at ${at}`)
  }
  assert.deepEqual(receiver.decrypt(packet), payload, 'forgeries do not use up the counter')
})

test('accepts each packet once, in any order', () => {
  const sender = new PacketCipher([keyOf(1)])
  const receiver = new PacketCipher([keyOf(1)])
  const packets = Array.from({ length: 50 }, (_, at) => sender.encrypt(Uint8Array.of(at)))
  for (const packet of packets.toReversed()) assert.ok(receiver.decrypt(packet) !== null)
  for (const packet of packets) assert.equal(receiver.decrypt(packet), null)
})

test('two processes with the same key produce different packets', () => {
  const one = new PacketCipher([keyOf(1)])
  const other = new PacketCipher([keyOf(1)])
  assert.notDeepEqual(one.encrypt(payload), other.encrypt(payload))
})

test('during a key rotation the first key encrypts, and the old one still decrypts', () => {
  const one = new PacketCipher([keyOf(1)])
  const other = new PacketCipher([keyOf(1)])
  const before = one.encrypt(payload)
  one.useKeys([keyOf(2), keyOf(1)])
  assert.equal(other.decrypt(one.encrypt(payload)), null)
  other.useKeys([keyOf(1), keyOf(2)])
  assert.deepEqual(other.decrypt(one.encrypt(payload)), payload)
  assert.deepEqual(other.decrypt(before), payload)
})

test('the largest payload fills a packet, and a larger one throws', () => {
  const cipher = new PacketCipher([keyOf(1)])
  assert.equal(cipher.encrypt(new Uint8Array(maxPayloadBytes)).length, maxPacketBytes)
  assert.throws(() => cipher.encrypt(new Uint8Array(maxPayloadBytes + 1)))
})

test('the replay window rejects old counters, and evicts the least recently used sender', () => {
  const windows = new ReplayWindows(2)
  windows.accept('a', 2000n)
  assert.equal(windows.isFresh('a', 2000n - 1023n), true)
  assert.equal(windows.isFresh('a', 2000n - 1024n), false)
  windows.accept('a', 1999n)
  windows.accept('a', 10_000n)
  assert.equal(windows.isFresh('a', 9999n), true)
  assert.equal(windows.isFresh('a', 10_000n), false)
  windows.accept('b', 1n)
  windows.accept('a', 10_001n)
  windows.accept('c', 1n)
  assert.equal(windows.isFresh('a', 10_001n), false)
  assert.equal(windows.isFresh('b', 1n), true, 'b was evicted')
})

test('delivers a packet over UDP with its source address', async () => {
  const one = await datagrams(keyOf(1))
  const other = await datagrams(keyOf(1))
  const received = new Promise<[string, Uint8Array]>((resolve) =>
    other.onPacket((from, packet) => resolve([from, packet])),
  )
  one.send(other.address, payload)
  assert.deepEqual(await received, [one.address, payload])
  assert.equal(other.counters.received, 1)
  one.send('nonsense', payload)
  assert.equal(one.counters.sendErrors, 1)
})

test('counts and drops foreign, damaged and replayed packets', async () => {
  const receiver = await datagrams(keyOf(1))
  const bound = parseHostPort(receiver.address)
  assert.ok(bound !== null)
  const packets: Uint8Array[] = []
  const lastReceived = new Promise<void>((resolve) =>
    receiver.onPacket((_, packet) => {
      packets.push(packet)
      if (packets.length === 2) resolve()
    }),
  )
  const raw = createSocket('udp4')
  const cipher = new PacketCipher([keyOf(1)])
  const good = cipher.encrypt(Uint8Array.of(1))
  const sent = [
    good,
    good,
    new PacketCipher([keyOf(9)]).encrypt(payload),
    Uint8Array.of(1, 2, 3),
    cipher.encrypt(Uint8Array.of(2)),
  ]
  for (const packet of sent) raw.send(packet, bound.port, bound.host)
  await lastReceived
  assert.deepEqual(packets, [Uint8Array.of(1), Uint8Array.of(2)])
  assert.equal(receiver.counters.refused, 3)
  const closed = once(raw, 'close')
  raw.close()
  await closed
})

test('fails to open a port that is in use', async () => {
  const bound = parseHostPort((await datagrams(keyOf(1))).address)
  assert.ok(bound !== null)
  await assert.rejects(
    EncryptedUdp.open({ listen: bound, keys: [keyOf(1)] }, { log: silentLog }),
    /transport\/cannot-listen/,
  )
})

test('counts an oversized payload as a send error', async () => {
  const sender = await datagrams(keyOf(1))
  sender.send('127.0.0.1:9', new Uint8Array(maxPayloadBytes + 1))
  assert.deepEqual([sender.counters.sent, sender.counters.sendErrors], [0, 1])
})
