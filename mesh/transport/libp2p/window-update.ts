// PRIVATE API. This file reads `recvWindow` and `recvWindowCapacity` of a @libp2p/yamux stream and
// replaces its `sendWindowUpdate`. If they disappear, the stream still works but sends more frames.
// `test/mesh/transport/libp2p/window-update.test.ts` fails in that case.

/** The receive flow control of a yamux stream. */
interface YamuxStream {
  /** The window size in bytes. */
  readonly recvWindow: number
  /** The bytes that the peer may still send. */
  readonly recvWindowCapacity: number
  sendWindowUpdate: () => void
}

/**
 * Delays a stream's window updates until half of the window is used. By default the muxer sends one
 * for every data frame, which doubles the packets for heartbeats.
 *
 * Call it only on an open stream, because the first window update is what opens a stream.
 */
export function batchWindowUpdates(stream: object): void {
  if (!isYamuxStream(stream)) return
  const sendNow = stream.sendWindowUpdate.bind(stream)
  stream.sendWindowUpdate = () => {
    if (stream.recvWindowCapacity <= stream.recvWindow / 2) sendNow()
  }
}

const isYamuxStream = (stream: object): stream is YamuxStream =>
  'sendWindowUpdate' in stream && 'recvWindow' in stream && 'recvWindowCapacity' in stream
