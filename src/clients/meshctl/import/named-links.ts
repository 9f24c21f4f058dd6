// Finds the services that name another service in their variables, arguments or configs. It is pure.
import type { ServiceSpec } from '#model/docker.ts'
import type { ApiData } from '#model/responses/objects.ts'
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

/** Variables whose value is no host, although it often equals a service's name. */
const hostlessVariable = /(?:USER|USERNAME|PASS|PASSWORD|_DRIVER|_TYPE)$/i

/** Variables that are named after nginx's directives for an upstream, such as `proxy_pass`. */
const upstreamVariable = /(?:PROXY|CGI|WSGI|GRPC|MEMCACHED|UPSTREAM)_?PASS$/i

/** A URL, or a host with a port. It is an address whatever its variable is called. */
const addressValue = /^(?:[\w+]+:\/\/|[\w.-]+:\d{1,5}(?:\/|$))/

/** The parts of a text that hold no host. */
const hostlessParts = [
  /^[ \t]*[#;].*$/gm, // A comment
  /(?<=:\/\/)[^\s/@]*@/g, // The user of a URL
  /(?<![\w+])[\w+]+:\/\//g, // The scheme of a URL
  /(?<!\/)\/[\w.-]+(?![\w.-]|:\d)/g, // A segment of a path
]

/** Lists the words of a text that could be host names, in lower case. */
function hostsInText(text: string): string[] {
  const rest = hostlessParts.reduce((left, part) => left.replace(part, ' '), text)
  // A word before `=` is the name of a setting.
  const words = rest.toLowerCase().match(/\w[\w.-]*=?/g) ?? []
  return words.filter((it) => !it.endsWith('=')).map((it) => it.replace(/^tasks\.|\.$/g, ''))
}

/** Lists the texts in which a service may name a host. */
function textsOf(spec: ServiceSpec, configs: readonly ApiData[]) {
  const { Env = [], Command = [], Args = [], Configs = [] } = spec.TaskTemplate.ContainerSpec
  const variables = Env.flatMap((entry) => {
    const [name = '', ...value] = entry.split('=')
    const text = value.join('=')
    const isAddress = upstreamVariable.test(name) || addressValue.test(text)
    return hostlessVariable.test(name) && !isAddress ? [] : { where: `variable ${name}`, text }
  })
  const files = configs
    .filter(({ ID }) => Configs.some(({ ConfigID }) => ConfigID === ID))
    .map(({ Spec }) => ({ where: `config ${Spec.Name}`, text: atob(Spec.Data ?? '') }))
  const text = [...Command.slice(1), ...Args].join('\n')
  return [...variables, { where: 'its arguments', text }, ...files]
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

/** Writes the default port into each HTTP URL that has no port. */
const withDefaultPorts = (text: string): string =>
  text.replaceAll(/\bhttp(s?):\/\/[\w.-]+(?![\w.:@-])/g, (url, tls) => `${url}:${tls ? 443 : 80}`)

/** Lists the ports at which `caller` names `target`, as in `traefik:8080` or `http://traefik`. */
export function portsNamedBy(
  caller: ServiceSpec,
  target: ServiceSpec,
  configs: readonly ApiData[],
): number[] {
  const names = [target.Name, ...attachmentsOf(target).flatMap(({ Aliases = [] }) => Aliases)]
  const ports = textsOf(caller, configs)
    .flatMap(({ text }) => [
      ...withDefaultPorts(text).matchAll(/(?<![\w.-])(?:tasks\.)?([\w.-]+):(\d{1,5})(?![\w.])/g),
    ])
    .flatMap(([, name = '', port]) => (names.includes(name) ? Number(port) : []))
  return [...new Set(ports)]
}
