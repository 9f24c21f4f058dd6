import type { Socket } from 'node:net'
import { HandshakeQueue } from '../base/handshake-queue.ts'

const headerBytes = 5
const handshakeRecordType = 22
/** Largest payload of a TLS record (RFC 8446 §5.1). */
const maxPayloadBytes = 2 ** 14
/**
 * The least time between two groups of handshakes, which is about what a group costs. `node:tls` reads a
 * client's later messages at once, and after a HelloRetryRequest those are the costly ones. So the starts
 * must be spread in time for that work to be spread too.
 */
const turnMs = 15

/**
 * Decides when the TLS handshakes of one listener start. `node:tls` signs as soon as it reads a
 * ClientHello, so a socket must not reach it before its ClientHello has had its turn.
 */
export class InboundHandshakes {
  readonly #queue = new HandshakeQueue((action) => setTimeout(action, turnMs))

  /**
   * Reads the first TLS record of a connection, waits for the connection's turn, and calls `start`.
   * The record has been put back, so `start` can give the socket to a TLS server. Bytes that are no
   * handshake go the same way, and that server then says what is wrong with them.
   *
   * `start` is not called if the socket closes first. The caller limits the time.
   */
  add(socket: Socket, start: (record: Buffer) => void): void {
    let received = Buffer.alloc(0)
    const onData = (chunk: Buffer): void => {
      received = Buffer.concat([received, chunk])
      if (isPartOfHandshakeRecord(received)) return

      socket.off('data', onData).pause().unshift(received)
      const cancel = this.#queue.add(() => {
        if (!socket.destroyed) start(received)
      })
      socket.once('close', cancel)
    }
    socket.on('data', onData).resume()
  }
}

/** Whether the bytes begin a handshake record whose rest is still to come. */
function isPartOfHandshakeRecord(bytes: Buffer): boolean {
  if (bytes[0] !== handshakeRecordType) return false
  if (bytes.length < headerBytes) return true
  const payloadBytes = bytes.readUInt16BE(3)
  return payloadBytes <= maxPayloadBytes && bytes.length < headerBytes + payloadBytes
}
