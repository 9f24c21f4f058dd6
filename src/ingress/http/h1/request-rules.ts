type AllOptions = import('../../../routing/route-table.ts').ListenerConfig['options']

import { field } from '../known-headers.ts'
import { isTokenByte } from '../char-classes.ts'
import { verdicts, type LocalReply } from '../local-reply.ts'
import type { RequestHead } from './request-parser.ts'

/** What to answer to a valid request that goes no further; null when it does. */
export function refusalOf(
  head: RequestHead,
  via: Uint8Array,
  { maxBodyBytes }: AllOptions,
): LocalReply | null {
  if (isLoop(head, via)) return verdicts.loop
  if (head.maxForwards === 0) return verdicts.lastHop
  const isTooLarge =
    maxBodyBytes !== null && typeof head.framing === 'number' && head.framing > maxBodyBytes
  return isTooLarge ? verdicts.tooLarge : null
}

/** Whether the entry's own name stands in `Via`: the request has been here before. */
function isLoop({ fields }: RequestHead, via: Uint8Array): boolean {
  for (let index = 0; index < fields.fieldCount; index++) {
    if (fields.code(index) !== field.via) continue
    const last = fields.valueTo(index) - via.length
    for (let at = fields.valueFrom(index); at <= last; at++) {
      const isWhole = isTokenByte[fields.bytes[at + via.length] ?? 0] !== 1
      if (isWhole && fields.says(at, at + via.length, via)) return true
    }
  }
  return false
}
