// Sockets in the network namespace of another process, as described in setns(2).

import { closeSync, openSync } from 'node:fs'
import { assert } from '#mesh/base/assert.ts'
import { lazyNative } from './native.ts'

const CLONE_NEWNET = 0x40000000
const getCalls = lazyNative((binder) => binder.bindFunctions('namespaces'))

/**
 * Runs a synchronous action while the calling thread is in the network namespace of a process. A
 * socket that the action opens stays in that namespace. It needs CAP_SYS_ADMIN.
 *
 * @throws If the process does not exist or its namespace cannot be entered, and what `action` throws.
 */
export function inNetworkNamespace<T>(pid: number, action: () => T): T {
  const calls = getCalls()
  using files = new DisposableStack()
  const own = files.adopt(openSync('/proc/thread-self/ns/net', 'r'), closeSync)
  const other = files.adopt(openSync(`/proc/${pid}/ns/net`, 'r'), closeSync)
  const enter = (fd: number): boolean => calls?.setns(fd, CLONE_NEWNET) === 0
  // The first call shows that the thread is allowed to return.
  if (!enter(own) || !enter(other)) throw new Error(`cannot enter the network of process ${pid}`)
  try {
    return action()
  } finally {
    assert(enter(own), 'the thread returns to its own network namespace')
  }
}
