import type { Loop } from '../../io/loop.ts'
import type { BindAddress } from './bind-address.ts'
import type { BindProbeResult, BindProbe } from './bind-manager.ts'
import type { DatagramLoop } from '../udp/datagram-loop.ts'

/** Tries places on the machine. */
export function placeTrier(on: {
  readonly loop: Loop
  readonly datagrams: DatagramLoop
}): BindProbe {
  return (place, { onFree, onTaken }) => {
    const outcome: BindProbeResult = {
      onFree: () => on.loop.defer(onFree),
      onTaken: (code) => on.loop.defer(() => onTaken(code)),
    }
    if (place.protocol === 'tcp') return tryTcp(on.loop, place, outcome)
    return tryUdp(on.datagrams, place, outcome)
  }
}

function tryTcp(loop: Loop, place: BindAddress, { onFree, onTaken }: BindProbeResult): () => void {
  const listening = loop.listen(
    { ...place, reusePort: false },
    {
      onListening: () => {
        loop.unlisten(listening)
        onFree()
      },
      onListenFailed: onTaken,
      onAccept: () => null,
    },
  )
  return () => loop.unlisten(listening)
}

function tryUdp(datagrams: DatagramLoop, place: BindAddress, { onFree, onTaken }: BindProbeResult) {
  const socket = datagrams.bind(
    { ...place, reusePort: false },
    {
      onBound: () => {
        socket.close()
        onFree()
      },
      onDatagram: () => {},
      onFailed: onTaken,
    },
  )
  return () => socket.close()
}
