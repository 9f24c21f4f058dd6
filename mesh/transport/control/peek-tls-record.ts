import type { Socket } from 'node:net'
import { afterRunning, type Clock } from '../../base/clock.ts'

const headerBytes = 5
/** Largest payload of a TLS record (RFC 8446 §5.1). */
const maxPayloadBytes = 2 ** 14

/**
 * Reads the first TLS record of a connection and puts it back, so that a TLS server can still take
 * the socket. The socket is destroyed if the record is too long or does not arrive in time.
 */
export function peekTlsRecord(
  socket: Socket,
  clock: Clock,
  timeoutMs: number,
  onRecord: (record: Buffer) => void,
): void {
  let received = Buffer.alloc(0)
  const cancelTimer = afterRunning(clock, timeoutMs, () => socket.destroy())
  const onData = (chunk: Buffer): void => {
    received = Buffer.concat([received, chunk])
    if (received.length < headerBytes) return
    const payloadBytes = received.readUInt16BE(3)
    if (payloadBytes > maxPayloadBytes) return void socket.destroy()
    if (received.length < headerBytes + payloadBytes) return
    cancelTimer()
    socket.off('data', onData).pause().unshift(received)
    onRecord(received)
  }
  socket.on('data', onData).once('close', cancelTimer)
}
