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
