import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import type { Stream } from '@libp2p/interface'
import { multiaddrConnectionPair } from '@libp2p/utils'
import { yamux } from '@libp2p/yamux'
import { batchWindowUpdates } from '#mesh/transport/libp2p/window-update.ts'

/** Like a yamux stream, it sends a window update for every received frame. */
class FakeYamuxStream {
  readonly recvWindow = 1000
  recvWindowCapacity = 1000
  updates: number[] = []

  receive(bytes: number): void {
    assert.ok(bytes <= this.recvWindowCapacity, 'the peer stays within the window')
    this.recvWindowCapacity -= bytes
    this.sendWindowUpdate()
  }

  sendWindowUpdate(): void {
    this.updates.push(this.recvWindow - this.recvWindowCapacity)
    this.recvWindowCapacity = this.recvWindow
  }
}

test('batches the window updates for small frames, and never stalls the peer', () => {
  const stream = new FakeYamuxStream()
  batchWindowUpdates(stream)
  for (let frame = 0; frame < 100; frame++) stream.receive(60)
  assert.equal(stream.updates.length, 11)
  stream.receive(stream.recvWindowCapacity)
  assert.equal(stream.recvWindowCapacity, 1000, 'an exhausted window is restored')
})

test('leaves a stream of another muxer unchanged', () => {
  const stream = { sendWindowUpdate: () => {} }
  const before = stream.sendWindowUpdate
  batchWindowUpdates(stream)
  assert.equal(stream.sendWindowUpdate, before)
})

/** Sends 60 bytes over a real yamux stream, and returns how much of the window stays used. */
async function usedWindowAfterSmallFrame(prepare: (stream: Stream) => void): Promise<number> {
  const factory = yamux({ enableKeepAlive: false })()
  const [outbound, inbound] = multiaddrConnectionPair()
  const client = factory.createStreamMuxer(outbound)
  const server = factory.createStreamMuxer(inbound)
  const accepted = once(server, 'stream')
  const sender = await client.createStream()
  const [{ detail: receiver }] = (await accepted) as [CustomEvent<Stream>]
  prepare(receiver)
  const received = once(receiver, 'message')
  sender.send(new Uint8Array(60))
  await received
  const { recvWindow, recvWindowCapacity } = receiver as unknown as FakeYamuxStream
  await Promise.all([client.close(), server.close()])
  return recvWindow - recvWindowCapacity
}

// Guards the private API. If the first assertion fails, yamux batches by itself and the hook can go.
test('the installed yamux sends an update for each frame, unless the hook is applied', async () => {
  assert.equal(await usedWindowAfterSmallFrame(() => {}), 0)
  assert.equal(await usedWindowAfterSmallFrame(batchWindowUpdates), 60)
})
