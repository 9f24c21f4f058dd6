// Finds the services that name another service in their variables, arguments or configs. It is pure.
import type { ServiceSpec } from '#model/docker.ts'
import type { ApiData } from '#model/responses/objects.ts'
import { hostsInText, portsInTexts, textsOfProcess } from '../migration/named-hosts.ts'
import { stackOf } from './links.ts'
import { attachmentsOf, networksOf } from './swarm.ts'

/** A service that probably calls another service. It holds no value, because a URL may have a password. */
export interface NamedLink {
  readonly caller: ServiceSpec
  readonly target: ServiceSpec
  readonly network: string
  /** Where the caller has the name, such as `variable DATABASE_URL`. */
  readonly where: string
}

/** Lists the texts in which a service may name a host. */
function textsOf(spec: ServiceSpec, configs: readonly ApiData[]) {
  const { Env = [], Command = [], Args = [], Configs = [] } = spec.TaskTemplate.ContainerSpec
  const files = configs
    .filter(({ ID }) => Configs.some(({ ConfigID }) => ConfigID === ID))
    .map(({ Spec }) => ({ where: `config ${Spec.Name}`, text: atob(Spec.Data ?? '') }))
  return [...textsOfProcess(Env, [...Command.slice(1), ...Args]), ...files]
}

/** Indexes the services by each name at which they answer on a network. */
function indexNames(specs: readonly ServiceSpec[], networks: ReadonlyMap<string, string>) {
  const entries = specs.flatMap((target) =>
    attachmentsOf(target).flatMap(({ Target: id, Aliases = [] }) => {
      const network = networks.get(id)
      if (network === undefined) return []
      const { Hostname } = target.TaskTemplate.ContainerSpec
      return [target.Name, ...Aliases, ...(Hostname ? [Hostname] : [])]
        .flatMap((name) => [name, `${name}.${network}`])
        .map((name) => ({ name, target, network }))
    }),
  )
  return Map.groupBy(entries, ({ name }) => name.toLowerCase())
}

/**
 * Lists the links between services of different stacks, once for each caller and target.
 *
 * @param networks - The names of the overlay networks, by id.
 */
export function findNamedLinks(
  specs: readonly ServiceSpec[],
  networks: ReadonlyMap<string, string>,
  configs: readonly ApiData[],
): NamedLink[] {
  const byName = indexNames(specs, networks)
  return specs.flatMap((caller) => {
    const joined = networksOf(caller).map((id) => networks.get(id))
    const links = new Map<ServiceSpec, NamedLink>()
    for (const { where, text } of textsOf(caller, configs)) {
      for (const host of new Set(hostsInText(text))) {
        const answers = byName.get(host)?.filter(({ network }) => joined.includes(network)) ?? []
        // Many stacks have a `db`, and each means its own.
        if (answers.some(({ target }) => stackOf(target) === stackOf(caller))) continue
        for (const { target, network } of answers) {
          links.getOrInsert(target, { caller, target, network, where })
        }
      }
    }
    return [...links.values()]
  })
}

/** Lists the ports at which `caller` names `target`, as in `traefik:8080` or `http://traefik`. */
export function portsNamedBy(
  caller: ServiceSpec,
  target: ServiceSpec,
  configs: readonly ApiData[],
): number[] {
  const names = [target.Name, ...attachmentsOf(target).flatMap(({ Aliases = [] }) => Aliases)]
  const texts = textsOf(caller, configs).map(({ text }) => text)
  return portsInTexts(texts, names)
}
