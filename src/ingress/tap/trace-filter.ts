import QuickLRU from 'quick-lru'
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import type { TapFilter } from '#wire/tap.ts'
import { colon } from '../http/message/char-classes.ts'
import type { RequestTrace } from './request-trace.ts'

/** Whether a tap takes a request that has ended. */
export type TracePredicate = (trace: RequestTrace) => boolean

const dot = 0x2e
/** The bit in which the cases of an ASCII letter differ. */
const caseBit = 0x20
const maxCachedClients = 1024

/** Compiles a tap's filter. The result compares bytes, and creates no strings. */
export function compileTapFilter(filter: TapFilter): TracePredicate {
  const { target, routes, host, statuses, pathPrefix, client, minDurationMs } = filter
  const tests: TracePredicate[] = []
  if (minDurationMs !== undefined) tests.push(({ durationMs }) => durationMs >= minDurationMs)
  if (statuses !== undefined) {
    tests.push(({ status }) => statuses.some(({ from, to }) => status >= from && status <= to))
  }
  if (routes !== undefined) tests.push((trace) => hasRoute(trace, routes))
  if (target !== undefined) {
    tests.push((trace) => target.services.includes(trace.service) || hasRoute(trace, target.routes))
  }
  if (host !== undefined) tests.push(matchHost(host))
  if (pathPrefix !== undefined) tests.push(matchPath(pathPrefix))
  if (client !== undefined) tests.push(matchClient(client))

  return (trace) => tests.every((test) => test(trace))
}

const hasRoute = ({ route }: RequestTrace, names: readonly string[]): boolean =>
  route !== null && names.includes(route.name)

/** Matches a host in any case, also with a trailing dot or a port. */
function matchHost(host: string): TracePredicate {
  const wanted = Buffer.from(host)
  return ({ bytes, methodTo, hostTo }) => {
    let end = methodTo + wanted.length
    if (end > hostTo || !hasBytesAt(bytes, methodTo, wanted, caseBit)) return false
    if (end < hostTo && bytes[end] === dot) end += 1
    return end === hostTo || bytes[end] === colon
  }
}

function matchPath(prefix: string): TracePredicate {
  // What follows these characters is hidden, and must not be found by trying prefixes.
  if (/[?;#]/.test(prefix)) return () => false
  const wanted = Buffer.from(prefix)
  return ({ bytes, hostTo, targetTo }) =>
    hostTo + wanted.length <= targetTo && hasBytesAt(bytes, hostTo, wanted)
}

function matchClient(addressOrService: string): TracePredicate {
  const range = parseIpRange(addressOrService)
  if (range === null) {
    const name = Buffer.from(addressOrService)
    return ({ caller }) => caller?.length === name.length && hasBytesAt(caller, 0, name)
  }

  const verdicts = new QuickLRU<string, boolean>({ maxSize: maxCachedClients })
  return ({ client }) => {
    if (!verdicts.has(client)) verdicts.set(client, isInRanges(client, [range]))
    return verdicts.get(client) === true
  }
}

function hasBytesAt(bytes: Uint8Array, from: number, wanted: Uint8Array, ignoredBits = 0): boolean {
  for (let at = 0; at < wanted.length; at++) {
    const difference = (bytes[from + at] ?? 0) ^ (wanted[at] ?? 0)
    if ((difference & ~ignoredBits) !== 0) return false
  }
  return true
}
