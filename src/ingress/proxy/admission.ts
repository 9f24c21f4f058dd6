import type { Permit } from '../limits/permit.ts'
import type { RequestPriority } from '../limits/request-limiter.ts'
import type { EdgeFilter } from '../router/edge-filter.ts'
import type { Listener, RequestListener } from '../upstream/route-index.ts'
import { ascii } from '../http/message/char-classes.ts'
import type { DownstreamPeer } from '../http/message/forwarding.ts'
import { refusalReplyOf, type LocalReply } from '../http/message/local-reply.ts'
import { indexOfField, type RequestHead } from '../http/message/message.ts'

const identityNames = ['cookie', 'authorization'].map(ascii)

/**
 * Counts a new request against its client, before it is routed. Returns the reply if a limit
 * refuses it. The permit must be released in both cases.
 *
 * @param client - The peer's address, or the one that a trusted proxy has stated.
 */
export function admitRequest(
  permit: Permit,
  head: RequestHead,
  client: string,
  peer: DownstreamPeer,
  { port, options }: Pick<Listener, 'port' | 'options'>,
): LocalReply | null {
  // Subrequests have no port. Like a proxy's own requests, they are made for many clients.
  const isProxy = port === 0 || (peer.isTrusted && client === peer.address)
  permit.begin(client, isProxy, peer.call !== null)
  return refusalReplyOf(
    permit.takeRequestOfSource(port, options.maxRequestsPerSource) ??
      permit.takeRequest() ??
      permit.takeHead(sizeOf(head), options.maxHeadMemoryBytes),
  )
}

/**
 * Returns the priority of a request above `mesh.max-requests`, or null if that limit does not apply. A
 * subrequest or a call between services is a part of a request that was admitted already, and could
 * otherwise wait for that very request.
 *
 * @param edge - The request's filter, or null on a published port.
 */
export function priorityOf(
  { fields }: RequestHead,
  { port, route }: RequestListener,
  edge: Pick<EdgeFilter, 'userName' | 'isOwnProbe'> | null,
): RequestPriority | null {
  if (port === 0 || route.upstream.isInternal) return null

  // A login of the edge may have removed the credentials.
  const isKnownToEdge = edge !== null && (edge.userName !== '' || edge.isOwnProbe)
  const hasIdentity = identityNames.some((name) => indexOfField(fields, name) >= 0)
  return isKnownToEdge || hasIdentity ? 'returning' : 'new'
}

/** Returns the size of a request head in bytes, from the method to the end of the last field. */
function sizeOf({ fields, methodFrom, targetTo }: RequestHead): number {
  const fieldsTo = fields.fieldCount === 0 ? 0 : fields.valueTo(fields.fieldCount - 1)
  return Math.max(fieldsTo, targetTo) - methodFrom
}
