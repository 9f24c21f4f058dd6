import { Sockets } from '#platform/kernel/sockets.ts'
import { requireSyscalls } from '#platform/kernel/syscalls.ts'
import type { BindProbe } from './bind-manager.ts'

/** Returns the `BindProbe` that uses real sockets. It binds without SO_REUSEPORT. */
export function createBindProbe(): BindProbe {
  const sockets = new Sockets(requireSyscalls())
  return ({ protocol, ...address }, result) => {
    const opened =
      protocol === 'tcp'
        ? sockets.listen({ ...address, reusePort: false }, 1)
        : sockets.bindUdp(address)
    if ('fd' in opened) sockets.close(opened.fd)

    const report = setImmediate(
      'code' in opened ? () => result.onFailed(opened.code) : result.onFree,
    )
    return () => clearImmediate(report)
  }
}
