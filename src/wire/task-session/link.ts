// What meshctl, the manager and the task's node do with the connection of a session.
import type { Http2Session, Http2Stream } from 'node:http2'
import type { Socket } from 'node:net'
import { Watchdog, type Clock } from '#mesh/base/clock.ts'
import { streamWindowBytes } from './protocol.ts'

const pingPeriodMs = 5_000
const maxSilenceMs = 30_000
const keepAliveDelayMs = 60_000

/**
 * Destroys `socket` once its peer has sent nothing for 30 s. Both ends of a session send pings, so
 * this does not limit how long a command may be quiet, or a reader may be slow.
 */
export function destroyWhenSilent(socket: Socket, clock: Clock): void {
  let { bytesRead } = socket
  const watchdog = new Watchdog(clock, pingPeriodMs, (silentMs) => {
    if (socket.bytesRead !== bytesRead) watchdog.feed()
    else if (silentMs >= maxSilenceMs) {
      socket.destroy(new Error(`no response within ${maxSilenceMs / 1000} s`))
    }
    bytesRead = socket.bytesRead
  })
  socket.once('close', () => watchdog[Symbol.dispose]())
}

/** Pings the other end of a session, and ends the session when that end closes. */
export function superviseSession(session: Http2Session, socket: Socket, clock: Clock): void {
  socket.setNoDelay(true).once('end', () => socket.destroy())
  const ping = (): void => {
    if (!session.destroyed) session.ping(() => {})
  }
  // Each stream reports the error of its session.
  session.on('error', () => {}).once('close', clock.every(pingPeriodMs, ping))
  session.once(
    'connect',
    () => session.destroyed || session.setLocalWindowSize(4 * streamWindowBytes),
  )
}

/**
 * Copies between a stream and a TCP connection that allows half-close. The end of one direction and
 * a reset are passed on, as for CONNECT (RFC 9113 §8.5).
 */
export function joinStream(stream: Http2Stream, socket: Socket): void {
  const resetSocket = (): void => {
    // libuv refuses a reset during a shutdown. All data is sent by then, so a close loses none.
    const isShuttingDown =
      socket.writableEnded && socket.writableLength === 0 && !socket.writableFinished
    if (isShuttingDown) socket.destroy()
    else if (!socket.destroyed) socket.resetAndDestroy()
  }
  const resetStream = (): void => void stream.destroy(new Error('the connection was reset'))
  socket.on('error', resetStream)
  stream.on('error', resetSocket)
  if (stream.destroyed) return resetSocket()
  if (socket.destroyed) return resetStream()
  stream.once('close', () => (stream.readableEnded && !stream.aborted) || resetSocket())
  socket.once('close', () => socket.readableEnded || resetStream())
  // Node also ends the streams of a lost session, which must not look like a complete transfer.
  stream.once('end', () => (stream.rstCode ? resetSocket() : socket.end()))
  socket.setNoDelay(true).setKeepAlive(true, keepAliveDelayMs)
  socket.pipe(stream).pipe(socket, { end: false })
}
