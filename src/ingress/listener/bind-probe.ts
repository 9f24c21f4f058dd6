import type { Loop } from '#platform/io/loop.ts'
import type { DatagramLoop } from '../datagram/datagram-loop.ts'
import type { BindProbe } from './bind-manager.ts'

/** Returns the `BindProbe` that uses real sockets. It binds without SO_REUSEPORT. */
export function createBindProbe(io: {
  readonly loop: Loop
  readonly datagrams: DatagramLoop
}): BindProbe {
  const { loop, datagrams } = io
  return (address, result) => {
    const spec = { ...address, reusePort: false }
    const onFailed = (code: string): void => loop.defer(() => result.onFailed(code))
    let close: () => void
    const onBound = (): void => {
      close()
      loop.defer(result.onFree)
    }
    if (address.protocol === 'tcp') {
      const acceptor = { onListening: onBound, onListenFailed: onFailed, onAccept: () => null }
      const id = loop.listen(spec, acceptor)
      close = () => loop.unlisten(id)
    } else {
      const socket = datagrams.bind(spec, { onBound, onFailed, onDatagram: () => {} })
      close = () => socket.close()
    }
    return close
  }
}
