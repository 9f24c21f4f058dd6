import { causeOf } from './close-cause.ts'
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
  cause: null,
  cancelTimeout: () => {},
})

/** From here on its handler hears of all that happens to the socket but bytes, and its closing. */
export function attach(connection: Connection, socket: PatientSocket): void {
  connection.socket = socket
  socket.pause()
  socket.onPeerGone = (code) => hearOut(connection, code)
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

/** Also to whoever has paused: a peer that is gone sends no more than what lies here. */
function hearOut(connection: Connection, code: string): void {
  const { socket } = connection
  if (connection.isSilent) return
  connection.fault = code
  connection.cause ??= 'reset'
  connection.isPaused = false
  if (socket.readableEnded) socket.destroy()
  else socket.resume()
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
