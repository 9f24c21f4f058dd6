import type { UpstreamSleep } from '#wire/tables/route-table.ts'
import type { RequestHead } from '../http/message/message.ts'

/**
 * Whether a request is for a path of `mesh.sleep.ignore`, such as that of an uptime monitor. The path
 * is the one that the task would get, without its query.
 */
export function isIgnoredPath(head: RequestHead, { ignoredPaths }: UpstreamSleep): boolean {
  if (ignoredPaths.length === 0) return false
  const target = Buffer.from(head.fields.bytes.subarray(head.targetFrom, head.targetTo))
  const [path = ''] = target.toString('latin1').split('?', 1)
  return ignoredPaths.some((ignored) =>
    ignored.endsWith('*') ? path.startsWith(ignored.slice(0, -1)) : path === ignored,
  )
}
