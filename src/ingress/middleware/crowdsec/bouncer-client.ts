// Whom a bouncer judges, and what a refused client gets.
import type { BouncerOptions } from '#model/edge/middleware.ts'
import type { EdgeRequest } from '../../http/message/edge-request.ts'
import { FieldName } from '../../http/message/editable-fields.ts'
import { forwardedAddressOf } from '../../http/message/forwarding.ts'
import type { DirectResponse } from '../../http/message/local-reply.ts'
import { expiryOf, tableOfRanges, wordsOf, type AddressTable } from './address-table.ts'

/** Why a bouncer refuses a request. Each has a counter. */
export type BouncerRefusal = 'banned' | 'blocked' | 'unchecked'

const reasons: Readonly<Record<BouncerRefusal, string>> = {
  banned: 'CrowdSec has banned this address',
  blocked: "CrowdSec's AppSec has blocked this request",
  unchecked: 'CrowdSec could not check this request',
}

/** Returns the response to a refused request. */
export function refusalOf(
  { rejectStatus, remediationHeader }: BouncerOptions,
  refusal: BouncerRefusal,
): DirectResponse {
  return {
    status: rejectStatus,
    reason: reasons[refusal],
    ...(remediationHeader && { fields: [[remediationHeader, 'ban']] }),
  }
}

function isIn(table: AddressTable, address: string): boolean {
  const words = table.size === 0 ? null : wordsOf(address)
  return words !== null && expiryOf(table, words) > 0
}

/**
 * Returns the function that lists the addresses to judge, which are none for a client that always passes.
 *
 * A proxy of the bouncer's own list names the client. Any other peer is judged as the edge knows it. If the
 * options name a header, its address is judged too and comes last, so a forged header gains nothing.
 */
export function compileClients(
  options: BouncerOptions,
): (request: EdgeRequest) => readonly string[] {
  const clients = tableOfRanges(options.trustedClients)
  const proxies = tableOfRanges(options.trustedProxies)
  const header = new FieldName(options.clientHeader)
  const hasOwnHeader = options.clientHeader.toLowerCase() !== 'x-forwarded-for'

  const forwardedClientOf = ({ fields }: EdgeRequest): string | null => {
    const hops = fields.values(header).join().split(',').map(forwardedAddressOf)
    const client = hops.findLast((hop) => !isIn(proxies, hop))
    return client !== undefined && wordsOf(client) !== null ? client : null
  }
  const isJudged = (address: string): boolean => !isIn(clients, address)

  return (request) => {
    const { peerAddress, clientAddress } = request
    const isProxy = isIn(proxies, peerAddress)
    const named = isProxy || hasOwnHeader ? forwardedClientOf(request) : null
    if (named === null || named === clientAddress) {
      return isJudged(clientAddress) ? [clientAddress] : []
    }
    return (isProxy ? [named] : [clientAddress, named]).filter(isJudged)
  }
}
