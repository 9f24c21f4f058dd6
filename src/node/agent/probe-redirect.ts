// Decides which redirects the request of a probe follows; see `ProbeRequest.Routes`.
import type { ProbeRequest } from '#model/docker.ts'

/**
 * Returns the request with which a visitor who follows a redirect would reach the same task, or null if
 * the redirect leaves the task's routes.
 *
 * @param location - The `Location` of the response to `request`.
 */
export function redirectedRequestOf(request: ProbeRequest, location: string): ProbeRequest | null {
  const url = URL.parse(location, `https://${request.Host}${visitorPathOf(request)}`)
  if (url === null || !['http:', 'https:'].includes(url.protocol) || url.port !== '') return null

  const [route] = (request.Routes ?? [])
    .filter(({ Host, Prefix }) => Host === url.hostname && isBelow(url.pathname, Prefix))
    .sort((left, right) => right.Prefix.length - left.Prefix.length)
  if (route?.TaskPrefix === undefined) return null

  const path = route.TaskPrefix + url.pathname.slice(route.Prefix.length) || '/'
  return { ...request, Host: route.Host, Path: path + url.search }
}

/** Returns the path that a visitor would have asked for, against which a relative `Location` is resolved. */
function visitorPathOf({ Host, Path, Routes = [] }: ProbeRequest): string {
  const [path = ''] = Path.split('?')
  for (const { Host: host, Prefix, TaskPrefix } of Routes) {
    const matches = host === Host && TaskPrefix !== undefined && isBelow(path, TaskPrefix)
    if (matches) return Prefix + path.slice(TaskPrefix.length)
  }
  return path
}

const isBelow = (path: string, prefix: string): boolean => `${path}/`.startsWith(`${prefix}/`)
