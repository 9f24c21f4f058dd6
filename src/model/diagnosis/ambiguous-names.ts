// The short names that lead to several stacks, although the caller's own stack comes first.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { Finding } from './report.ts'
import { listOf } from '../formats/words.ts'
import { activeServicesOf, servicesOf, stackOfService, type ServiceView } from '../service.ts'

const maxFindings = 20
/** Matches a host name without a dot: in a URL, before a port, or in a variable such as `DB_HOST`. */
const hostPattern = /(?:\/\/|@|host=|=(?=[\w-]{1,63}:\d))([\w-]{1,63})(?=$|\/|:\d)/g

/** Returns the short host names in the environment and the arguments of a service, in lower case. */
function hostsNamedBy({ body }: ServiceView): Set<string> {
  const { Env = [], Args = [] } = body.Spec.TaskTemplate.ContainerSpec
  const matches = [...Env, ...Args].flatMap((text) => [...text.toLowerCase().matchAll(hostPattern)])
  return new Set(matches.map(([, host = '']) => host))
}

/**
 * Reports the services whose spec has a host name that several other stacks answer to. A clash
 * alone is no finding, because most shared networks have several services named `web`.
 */
export function findAmbiguousNames(catalog: CatalogReader): Finding[] {
  const services = servicesOf(catalog)
  const holders = new Map<string, ServiceView[]>()
  for (const service of services) {
    for (const { Target, Aliases = [] } of service.template.networks) {
      for (const alias of Aliases) {
        holders.getOrInsert(`${Target} ${alias.toLowerCase()}`, []).push(service)
      }
    }
  }

  const findings: Finding[] = []
  for (const caller of activeServicesOf(catalog)) {
    const ownStack = stackOfService(caller)
    for (const host of hostsNamedBy(caller)) {
      const found = caller.template.overlayIds.flatMap((id) => holders.get(`${id} ${host}`) ?? [])
      const stacks = new Set(found.map(stackOfService))
      if (stacks.size < 2 || (ownStack !== undefined && stacks.has(ownStack))) continue
      findings.push({
        severity: 'warning',
        what: `for service ${caller.name}, the name ${host} stands for ${listOf([...new Set(found.map(({ name }) => name))])}`,
        hint: 'use the full name of the service that it should call',
      })
      if (findings.length === maxFindings) return findings
    }
  }
  return findings
}
