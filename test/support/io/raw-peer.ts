import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type TLSSocket } from 'node:tls'
import { clientTlsOptions } from '#mesh/identity/tls-options.ts'
import {
  encodeOpen,
  encodeTask,
  encodeTunnelFrame,
  frameType,
  type FrameType,
} from '#ingress/tunnel/tunnel-frame.ts'
import { eventually } from '../eventually.ts'
import type { TestNode } from '#test/src/ingress/test-node.ts'
import { targetPort } from '#test/src/ingress/test-routes.ts'
import { copyingDecoder, type CopiedFrame } from './tunnel-frames.ts'

/** The dialling side of a tunnel, on which a test sends raw frames. It responds to nothing. */
export class RawPeer {
  readonly #socket: TLSSocket
  readonly #decoder = copyingDecoder((frame) => {
    if (frame.type !== frameType.pong) this.frames.push(frame)
  })
  /** The received frames in order, except PONG. */
  readonly frames: CopiedFrame[] = []
  isClosed = false

  private constructor(socket: TLSSocket) {
    this.#socket = socket
    socket.on('error', () => {})
    socket.on('close', () => (this.isClosed = true))
    socket.on('data', (bytes: Buffer) => {
      this.#decoder.push(bytes)
    })
  }

  /** Connects to the data path of `to` with the identity of `from`. */
  static async dial(
    from: Pick<TestNode, 'identity'>,
    to: Pick<TestNode, 'address' | 'dataPathPort'>,
  ): Promise<RawPeer> {
    const socket = await connectWithRetry(from, to)
    const peer = new RawPeer(socket)
    // Its PONG shows that the tunnel is up on the other side too.
    socket.write(encodeTunnelFrame(0, frameType.ping, Uint8Array.of(0, 0, 0, 1)))
    await once(socket, 'data')
    return peer
  }

  get frameTypes(): FrameType[] {
    return this.frames.map((frame) => frame.type)
  }

  send(...frames: readonly Uint8Array[]): void {
    for (const frame of frames) this.#socket.write(frame)
  }

  sendTaskFrame(type: FrameType, task: string): void {
    this.#socket.write(encodeTunnelFrame(0, type, encodeTask(task)))
  }

  close(): void {
    this.#socket.destroy()
  }
}

/** Encodes an OPEN for a task, with an arbitrary client address. */
export function openFrame(stream: number, task: string): Uint8Array {
  const client = { host: '192.0.2.7', port: 5000 }
  const request = { task, generation: 1, targetPort, proxyProtocol: 'none' } as const
  const payload = encodeOpen({ ...request, client, destination: client })
  return encodeTunnelFrame(stream, frameType.open, payload)
}

async function connectWithRetry(
  from: Pick<TestNode, 'identity'>,
  to: Pick<TestNode, 'address' | 'dataPathPort'>,
): Promise<TLSSocket> {
  // OpenSSL rejects the delegated certificate of an ingress process.
  const options = {
    ...clientTlsOptions(from.identity, { alpn: ['mesh-tunnel/3'] }),
    rejectUnauthorized: false,
  }
  let socket: TLSSocket | null = null
  await eventually(async () => {
    socket = connect({ ...options, host: to.address, port: to.dataPathPort })
    await once(socket, 'secureConnect')
  })
  assert.ok(socket !== null)
  return socket
}
