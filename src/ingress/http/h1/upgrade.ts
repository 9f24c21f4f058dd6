// The Upgrade field (RFC 9110 §7.8). Only requests that have one allocate here.
import { latin1 } from '../message/char-classes.ts'
import { field } from '../message/known-headers.ts'
import type { HeaderFields } from '../message/message.ts'

const protocolPattern = /^[\w!#$%&'*+.^`|~-]+(?:\/[\w!#$%&'*+.^`|~-]+)?$/
/**
 * Matches the protocols to which no upgrade is allowed. After such a switch, the client could send
 * requests that pass no route or guard.
 */
const carriesRequests = /^(?:h2c?|http|tls)(?:\/|$)/i

const split = (list: string): string[] => list.split(/[ \t]*,[ \t]*/).filter((one) => one !== '')

/** Returns the protocols of all Upgrade fields as one list, without those that must not pass. */
export function readUpgrade(fields: HeaderFields): string {
  const protocols: string[] = []
  for (let index = 0; index < fields.fieldCount; index++) {
    if (fields.code(index) !== field.upgrade) continue
    protocols.push(latin1(fields.bytes, fields.valueFrom(index), fields.valueTo(index)))
  }
  return protocols
    .flatMap(split)
    .filter((one) => protocolPattern.test(one) && !carriesRequests.test(one))
    .join(', ')
}

/** Whether a 101 response switches to one protocol, which the request has offered. */
export const isAgreedUpgrade = (offered: string, chosen: string): boolean =>
  split(offered.toLowerCase()).includes(chosen.toLowerCase())
