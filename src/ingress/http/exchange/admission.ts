import type { Permit } from '../../limits/permit.ts'
import type { Listener } from '../../upstream/route-index.ts'
import type { DownstreamPeer } from '../message/forwarding.ts'
import { refusalReplyOf, type LocalReply } from '../message/local-reply.ts'
import type { RequestHead } from '../message/message.ts'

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

/** Returns the size of a request head in bytes, from the method to the end of the last field. */
function sizeOf({ fields, methodFrom, targetTo }: RequestHead): number {
  const fieldsTo = fields.fieldCount === 0 ? 0 : fields.valueTo(fields.fieldCount - 1)
  return Math.max(fieldsTo, targetTo) - methodFrom
}
