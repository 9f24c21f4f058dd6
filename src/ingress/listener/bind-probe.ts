import type { Loop } from '../../io/loop.ts'
import type { DatagramLoop } from '../udp/datagram-loop.ts'
import type { BindAddress } from './bind-address.ts'
import type { BindProbe, BindProbeResult } from './bind-manager.ts'

/** Returns the `BindProbe` that uses real sockets. It binds without SO_REUSEPORT. */
export function createBindProbe(io: {
  readonly loop: Loop
  readonly datagrams: DatagramLoop
}): BindProbe {
  return (address, { onFree, onFailed }) => {
    const result: BindProbeResult = {
      onFree: () => io.loop.defer(onFree),
      onFailed: (code) => io.loop.defer(() => onFailed(code)),
    }
    if (address.protocol === 'tcp') return probeTcp(io.loop, address, result)
    return probeUdp(io.datagrams, address, result)
  }
}

function probeTcp(
  loop: Loop,
  address: BindAddress,
  { onFree, onFailed }: BindProbeResult,
): () => void {
  const id = loop.listen(
    { ...address, reusePort: false },
    {
      onListening: () => {
        loop.unlisten(id)
        onFree()
      },
      onListenFailed: onFailed,
      onAccept: () => null,
    },
  )
  return () => loop.unlisten(id)
}

function probeUdp(
  datagrams: DatagramLoop,
  address: BindAddress,
  { onFree, onFailed }: BindProbeResult,
) {
  const socket = datagrams.bind(
    { ...address, reusePort: false },
    {
      onBound: () => {
        socket.close()
        onFree()
      },
      onDatagram: () => {},
      onFailed,
    },
  )
  return () => socket.close()
}
