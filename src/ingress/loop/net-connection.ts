import type { Clock } from '../../../mesh/base/clock.ts'
import { causeOf } from './close-cause.ts'
import { limitClosing } from './closing-limit.ts'
import { LastWords } from './last-words.ts'
import type { CloseCause, Conn, ConnectionHandler } from './loop.ts'
import { PatientSocket } from './patient-socket.ts'

/** What the loop over `node:net` knows of one connection. */
export interface Connection {
  readonly conn: Conn
  /** Where a client came in; 0: it is none. */
  entryPort: number
  socket: PatientSocket
  /** Where its next read goes. */
  room: Uint8Array
  handler: ConnectionHandler
  isConnected: boolean
  /** Nobody listens any more: closed, reset, or left to flush. */
  isSilent: boolean
  isDrainAwaited: boolean
  isPaused: boolean
  /** The peer has half-closed, and nobody could be told: Node tells it to the paused, too. */
  isEndHeld: boolean
  /** It is gone, and heard out: as a code, why nothing can be sent to it. */
  fault: string | null
  lastWords: LastWords | null
  cause: CloseCause | null
  cancelTimeout: () => void
}

/** Of a connection that has none yet. */
const none = new PatientSocket()

export const newConnection = (
  conn: Conn,
  handler: ConnectionHandler,
  room: Uint8Array,
): Connection => ({
  conn,
  entryPort: 0,
  socket: none,
  room,
  handler,
  isConnected: false,
  isSilent: false,
  isDrainAwaited: false,
  isPaused: true,
  isEndHeld: false,
  fault: null,
  lastWords: null,
  cause: null,
  cancelTimeout: () => {},
})

/** From here on its handler hears of all that happens to the socket but bytes, and its closing. */
export function attach(connection: Connection, socket: PatientSocket, clock: Clock): void {
  connection.socket = socket
  socket.pause()
  socket.onPeerGone = (code) => hearOut(connection, code, clock)
  socket.on('end', () => {
    // After a reset it only looks like one, unless the peer had said so before.
    connection.isEndHeld = connection.fault !== 'ECONNRESET'
    if (!connection.isPaused) tellEnd(connection)
    if (connection.fault !== null) socket.destroy()
  })
  socket.on('drain', () => drained(connection))
  socket.on('error', (error: NodeJS.ErrnoException) => {
    connection.cause ??= causeOf(error.code, connection.isConnected)
  })
}

function hearOut(connection: Connection, code: string, clock: Clock): void {
  const { socket } = connection
  if (connection.isSilent) return
  connection.fault = code
  connection.cause ??= 'reset'
  if (socket.readableEnded) return void socket.destroy()
  const lastWords = new LastWords()
  connection.lastWords = lastWords
  connection.cancelTimeout = limitClosing(clock, {
    takenBytes: () => lastWords.toldBytes,
    giveUp: () => socket.destroy(),
  })
  socket.resume()
}

export function tellEnd(connection: Connection): void {
  if (!connection.isEndHeld || connection.isPaused || connection.isSilent) return
  connection.isEndHeld = false
  connection.handler.onEnd(connection.conn)
}

export function sendFin(connection: Connection): void {
  const { socket } = connection
  if (!socket.readableEnded) return void socket.end()
  // Both have ended: to close it says the same, for less.
  connection.cause ??= 'ended'
  socket.destroy()
}

function drained(connection: Connection): void {
  if (!connection.isDrainAwaited || connection.isSilent) return
  connection.isDrainAwaited = false
  connection.handler.onDrained(connection.conn)
}
