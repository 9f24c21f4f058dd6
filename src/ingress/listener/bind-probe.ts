import type { Loop } from '../../io/loop.ts'
import type { DatagramLoop } from '../udp/datagram-loop.ts'
import type { BindAddress } from './bind-address.ts'
import type { BindProbe, BindProbeResult } from './bind-manager.ts'

/** Returns the `BindProbe` that uses real sockets. It binds without SO_REUSEPORT. */
export function createBindProbe(io: {
  readonly loop: Loop
  readonly datagrams: DatagramLoop
}): BindProbe {
  return (address, { onFree, onFailed: onTaken }) => {
    const result: BindProbeResult = {
      onFree: () => io.loop.defer(onFree),
      onFailed: (code) => io.loop.defer(() => onTaken(code)),
    }
    if (address.protocol === 'tcp') return probeTcp(io.loop, address, result)
    return probeUdp(io.datagrams, address, result)
  }
}

function probeTcp(
  loop: Loop,
  address: BindAddress,
  { onFree, onFailed: onTaken }: BindProbeResult,
): () => void {
  const listening = loop.listen(
    { ...address, reusePort: false },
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

function probeUdp(
  datagrams: DatagramLoop,
  address: BindAddress,
  { onFree, onFailed: onTaken }: BindProbeResult,
) {
  const socket = datagrams.bind(
    { ...address, reusePort: false },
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
