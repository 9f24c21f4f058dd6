import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Stream } from '@libp2p/interface'
import { multiaddrConnectionPair } from '@libp2p/utils'
import { yamux } from '@libp2p/yamux'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { FramedStream } from '#mesh/transport/libp2p/framed-stream.ts'
import { encodeFrame } from '#mesh/wire/frames.ts'

for (const frames of [[], ['first', 'last']]) {
  test(`reports a close that arrived after ${frames.length} frames, while the stream was being opened`, async (t) => {
    const factory = yamux({ enableKeepAlive: false })()
    const [outbound, inbound] = multiaddrConnectionPair()
    const client = factory.createStreamMuxer(outbound)
    const server = factory.createStreamMuxer(inbound)
    t.after(() => Promise.all([client.close(), server.close()]))
    const accepted = once(server, 'stream')
    const local = await client.createStream()
    const [{ detail: remote }] = (await accepted) as [CustomEvent<Stream>]
    for (const frame of frames) remote.send(encodeFrame(Buffer.from(frame)))
    await Promise.all([once(local, 'remoteCloseWrite'), remote.close()])

    const events: string[] = []
    const stream = new FramedStream(local, 'ann' as NodeId, silentLog)
    stream.onFrame((frame) => events.push(Buffer.from(frame).toString()))
    stream.onClose(() => events.push('closed'))
    await nextTurn()
    assert.deepEqual(events, [...frames, 'closed'])
  })
}
