// A handshake precedes all requests, so the TLS options of a router apply to its whole host. This
// reports what follows from that for the host's other routers. The ingress enforces it.
import { hostsOf, type LinkedRouter } from './build-routes.ts'
import type { FileDeclarations, RouterDeclaration } from './declarations.ts'
import { isSameStack } from './ownership.ts'
import { httpsEntryPoint, type EdgeSettings } from './settings.ts'

/** Whether only clients with a certificate reach a router. Missing options may be meant to do that. */
export function needsCertificate(
  { tls, tlsOptions }: RouterDeclaration,
  file: FileDeclarations,
): boolean {
  const options = file.tlsOptions.get(tlsOptions ?? 'default')
  if (options === undefined) return tlsOptions !== undefined
  return (tls === 'terminate' || tls === 'redirect') && options.clientAuth?.isRequired === true
}

/**
 * Returns the routers, with those closed or warned that share a host with one that names TLS options.
 *
 * @param routers - Oldest first.
 */
export function resolveTlsHosts(
  settings: EdgeSettings,
  routers: readonly LinkedRouter[],
): readonly LinkedRouter[] {
  const leadersByHost = new Map<string, LinkedRouter[]>()
  for (const linked of routers) {
    if (linked.router.tlsOptions === undefined) continue
    for (const host of servedHostsOf(linked)) leadersByHost.getOrInsert(host, []).push(linked)
  }
  if (leadersByHost.size === 0) return routers
  return routers.map((linked) => {
    if (linked.target.kind !== 'forward') return linked
    const leaders = servedHostsOf(linked).flatMap((host) => leadersByHost.get(host) ?? [])
    if (linked.router.tls !== 'none') return review(linked, leaders)
    const secure = linked.entryPoints.filter(
      (name) => settings.TlsDefault && name === httpsEntryPoint,
    )
    const reviewed = secure.length > 0 ? review(linked, leaders) : linked
    return secure.length < linked.entryPoints.length ? reviewCleartext(reviewed, leaders) : reviewed
  })
}

const servedHostsOf = ({ router: { protocol, matcher }, target }: LinkedRouter): string[] =>
  protocol === 'http' && matcher !== null && target.kind !== 'none' ? hostsOf(matcher) : []

function verifyingCaOf({ tlsOptions }: LinkedRouter): string | undefined {
  return tlsOptions?.clientAuth?.isVerified ? tlsOptions.clientAuth.caPem : undefined
}

function review(linked: LinkedRouter, all: readonly LinkedRouter[]): LinkedRouter {
  const { entryPoints, service } = linked
  const leaders = all.filter((one) => one.entryPoints.some((name) => entryPoints.includes(name)))
  // The mistake of one stack must not close the site of another.
  const broken = leaders.find((one) => !one.tlsOptions && isSameStack(one.service, service))
  if (broken !== undefined) {
    const cause = `router ${broken.name}, whose TLS options ${broken.router.tlsOptions} are missing`
    return close(linked, `it shares its host with ${cause} and may require a client certificate`)
  }
  const caPem = verifyingCaOf(linked)
  const first = leaders.find((one) => verifyingCaOf(one) !== undefined)
  if (caPem !== undefined && first !== undefined && verifyingCaOf(first) !== caPem) {
    const cause = `router ${first.name} verifies the clients of its host with other CAs`
    return close(linked, `${cause}; give both the same TLS options, or use another host`)
  }
  const strict = leaders.find((one) => one.tlsOptions?.clientAuth?.isRequired)
  if (strict === undefined || linked.needsCertificate) return linked
  const problem = `its clients need a certificate too, because router ${strict.name} requires one for the host; to keep it open, use another host`
  return {
    ...warn(linked, problem),
    ...(!isSameStack(strict.service, service) && { conflict: problem }),
  }
}

function reviewCleartext(linked: LinkedRouter, leaders: readonly LinkedRouter[]): LinkedRouter {
  const isRedirect = linked.middlewares.some(({ kind }) => kind.startsWith('redirect-'))
  const strict = leaders.find((one) => one.needsCertificate)
  if (strict === undefined || isRedirect) return linked
  const cause = `router ${strict.name} requires a client certificate for its host`
  return warn(linked, `${cause}, but requests without TLS need none unless they are redirected`)
}

const warn = (linked: LinkedRouter, problem: string): LinkedRouter => ({
  ...linked,
  problems: [...linked.problems, problem],
})

/** Without its options, the router no longer takes part in the handshake of its host. */
function close(linked: LinkedRouter, problem: string): LinkedRouter {
  const { tlsOptions: _, ...rest } = warn(linked, problem)
  return { ...rest, middlewares: [], target: { kind: 'respond', status: 503 } }
}
