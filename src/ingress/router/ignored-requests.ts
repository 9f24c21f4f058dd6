// The requests of `mesh.sleep.ignore`, which neither wake a service nor keep it awake.
import type { IgnoredRequests } from '#model/labels/traffic-labels.ts'
import { ascii, latin1 } from '../http/message/char-classes.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import type { RequestHead } from '../http/message/message.ts'
import { valueOf } from './field-value.ts'

const userAgentName = ascii('user-agent')
const reason = 'this service is asleep'
const monitorReply: DirectResponse = {
  status: 200,
  reason,
  fields: [['Cache-Control', 'no-store']],
}
/**
 * The response that a crawler gets while the service sleeps. With 200, a search engine would take
 * this text for the page. With 503 it keeps its copy, and returns.
 */
const crawlerReply: DirectResponse = { status: 503, reason, fields: [['Retry-After', '3600']] }

/** Returns the response that an ignored request gets while the service sleeps, or null for traffic. */
export function asleepReplyOf(head: RequestHead, ignored: IgnoredRequests): DirectResponse | null {
  const { ignoredPaths, monitors, crawlers } = ignored
  if (ignoredPaths.length > 0 && hasPath(head, ignoredPaths)) return monitorReply
  if (monitors === undefined && crawlers === undefined) return null
  const agent = valueOf(head, userAgentName).toLowerCase()
  if (monitors?.some((part) => agent.includes(part))) return monitorReply
  return crawlers?.some((part) => agent.includes(part)) ? crawlerReply : null
}

/**
 * Whether a request's path equals a pattern, or starts with a pattern that ends in `*`. It is the
 * path that the task would get, without its query.
 */
function hasPath(head: RequestHead, patterns: readonly string[]): boolean {
  const [path = ''] = latin1(head.fields.bytes, head.targetFrom, head.targetTo).split('?', 1)
  return patterns.some((pattern) =>
    pattern.endsWith('*') ? path.startsWith(pattern.slice(0, -1)) : path === pattern,
  )
}
