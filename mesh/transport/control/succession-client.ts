import type { Clock } from '../../base/clock.ts'
import { parseHostPort } from '../../base/host-port.ts'
import { MeshError } from '../../base/mesh-error.ts'
import {
  maxSuccessionBytes,
  successionReply,
  type SuccessionReply,
  type SuccessionRequest,
} from '../../wire/succession-message.ts'
import {
  dialControl,
  encodeControlMessage,
  readControlMessage,
  successionAlpn,
} from './control-protocol.ts'

/** Time limit for connecting, and again for the reply. A manager's start may wait for both. */
const timeoutMs = 2000

/**
 * Asks the node at a control address whether a cluster has a successor. The server is not
 * authenticated, because it may have another CA. So the caller must verify a statement.
 *
 * @returns Null if nothing answers there in this protocol.
 */
export async function askForSuccession(
  address: string,
  request: SuccessionRequest,
  clock: Clock,
): Promise<SuccessionReply | null> {
  const target = parseHostPort(address)
  if (target === null) return null

  using scope = new DisposableStack()
  try {
    const socket = await dialControl({ ...target, alpn: [successionAlpn], timeoutMs, clock })
    scope.defer(() => void socket.destroy())
    socket.write(encodeControlMessage(request))
    const limits = { maxBytes: maxSuccessionBytes, timeoutMs, clock }
    return await readControlMessage(socket, { schema: successionReply, ...limits })
  } catch (error) {
    if (error instanceof MeshError) return null
    throw error
  }
}
