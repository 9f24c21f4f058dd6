// Lets a server of the dynamic file get its container or service later, if its name has never led anywhere.
import { hostsOf } from '../build-routes.ts'
import { importedDeclarationsOf, type CompiledEdge } from '../compile.ts'
import { parseHttpUrl } from '../http-url.ts'
import { nameKey, noBindings, type EdgeBindings, type NameBinding } from './bindings.ts'

/** Lists the names that the leader must look up. */
export const vacantNamesOf = ({ settings }: CompiledEdge): string[] =>
  (settings.Bindings?.Names ?? []).flatMap(({ Name, IsVacant }) => (IsVacant ? Name : []))

/**
 * Returns the bindings after a lookup of the vacant names. A name that has an address stays with the DNS for
 * good. Any other is released once a container or service has it; but a name that a login depends on goes
 * only to a service with that full name.
 *
 * @param hasAddress - The result of each lookup that has ended.
 */
export function settleVacantNames(
  edge: CompiledEdge,
  hasAddress: ReadonlyMap<string, boolean>,
): EdgeBindings {
  const bindings = edge.settings.Bindings ?? noBindings
  const logins = loginHostsOf(edge)
  const Names = bindings.Names.flatMap((binding): NameBinding | [] => {
    const { IsVacant, ...permanent } = binding
    if (!IsVacant) return binding

    const use = edge.names.get(nameKey(binding))
    const wouldCaptureLogin = logins.has(binding.Name) && use?.hasNewcomer && !use.isServiceName
    if (hasAddress.get(binding.Name) || wouldCaptureLogin) return permanent
    return use?.hasNewcomer && hasAddress.has(binding.Name) ? [] : binding
  })
  return { ...bindings, Names }
}

/** Returns the hosts that logins ask, also through a route of the edge. */
function loginHostsOf({ file, settings, routers }: CompiledEdge): Set<string> {
  const defined = [...file.middlewares, ...importedDeclarationsOf(settings).middlewares].flatMap(
    ({ definition }) => (definition.kind === 'steps' ? definition.steps : []),
  )
  const steps = [...defined, ...routers.flatMap(({ middlewares }) => middlewares)]
  const asked = new Set(
    steps.flatMap((step) => (step.kind === 'forward-auth' && parseHttpUrl(step.url)?.host) || []),
  )

  const behindRoutes = routers.flatMap(({ router: { matcher }, target }) => {
    if (target.kind !== 'forward' || matcher === null || asked.size === 0) return []
    const hosts = hostsOf(matcher)
    const mayBeAsked = hosts.length === 0 || hosts.some((it) => asked.has(it) || it.includes('*'))
    return mayBeAsked ? (target.upstream.servers ?? []) : []
  })
  return new Set([...asked, ...behindRoutes.map(({ host }) => host)])
}
