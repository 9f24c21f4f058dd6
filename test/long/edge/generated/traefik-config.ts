// Writes a set-up as Traefik's labels, dynamic file and flags.
import { hash } from 'node:crypto'
import { taskPort } from '#test/src/model/edge/label-cases.ts'
import {
  ruleOf,
  userName,
  type SetupMiddleware,
  type SetupProbe,
  type Router,
  type Setup,
  type Workload,
} from './setup.ts'

/** Returns what to write for the host of a URL. */
export type HostWriter = (host: string) => string

/** The path at which a login asks its server. */
export const loginPath = '/check/'
/** The status of `markerProbe`, once a proxy has loaded the whole set-up. No generated router gives it. */
export const markerStatus = 302
/** Returns the request for the router that `dynamicFileOf` adds. */
export const markerProbe = ({ seed }: Setup): SetupProbe => ({
  isTls: false,
  host: `${seed}.marker`,
  path: '/',
})

/** Returns the labels of a further workload, which defines a middleware for the marker's router. */
export const markerLabels = (name: string): Record<string, string> => ({
  'traefik.enable': 'true',
  [`traefik.http.middlewares.${name}.redirectScheme.scheme`]: 'https',
  'traefik.http.services.marker.loadbalancer.server.port': `${taskPort}`,
})

const mapValues = <From>(from: Record<string, From>, map: (value: From) => object): object =>
  Object.fromEntries(Object.entries(from).map(([name, value]) => [name, map(value)]))

function middlewareOptions(middleware: SetupMiddleware, write: HostWriter): object {
  if (middleware.kind === 'login') {
    return { forwardAuth: { address: `http://${write(middleware.host)}:${taskPort}${loginPath}` } }
  }
  if (middleware.kind === 'password') {
    const digest = hash('sha1', middleware.password, 'base64')
    return { basicAuth: { users: [`${userName}:{SHA}${digest}`] } }
  }
  return {
    office: { ipAllowList: { sourceRange: ['192.0.2.0/24'] } },
    everyone: { ipAllowList: { sourceRange: ['0.0.0.0/0'] } },
    header: { headers: { frameDeny: true } },
  }[middleware.kind]
}

const routerOptions = (router: Router): object => ({
  rule: ruleOf(router),
  service: router.backend,
  ...(router.isTls && { tls: {} }),
  ...(router.priority && { priority: router.priority }),
  ...(router.middlewares.length > 0 && { middlewares: router.middlewares }),
})

/** Returns the section `http`, without the empty parts that Traefik refuses. */
function httpOptions(
  { routers, middlewares }: Pick<Workload, 'routers' | 'middlewares'>,
  services: object,
  write: HostWriter,
): object {
  const parts = Object.entries({
    routers: Object.fromEntries(routers.map((one) => [one.name, routerOptions(one)])),
    middlewares: mapValues(middlewares, (one) => middlewareOptions(one, write)),
    services,
  })
  return Object.fromEntries(parts.filter(([, part]) => Object.keys(part).length > 0))
}

function toLabels(path: string, value: unknown): [string, string][] {
  if (typeof value === 'string') return [[path, value]]
  if (Array.isArray(value)) return [[path, value.join()]]
  if (typeof value !== 'object') return [[path, JSON.stringify(value)]]
  const entries = Object.entries(value ?? {})
  if (entries.length === 0) return [[path, 'true']]
  return entries.flatMap(([key, inner]) => toLabels(`${path}.${key}`, inner))
}

/** Returns the labels of a service or a container. */
export function labelsOf(workload: Workload, write: HostWriter = String): Record<string, string> {
  const { provider, owner, shortName, enable, networkLabel, backend, sharedWith } = workload
  const loadbalancer = { server: { port: taskPort }, passHostHeader: workload.passesHost }
  const services = { [backend]: { loadbalancer } }
  return {
    ...(provider === 'swarm'
      ? { 'com.docker.stack.namespace': owner }
      : { 'com.docker.compose.project': owner, 'com.docker.compose.service': shortName }),
    ...(enable !== undefined && { 'traefik.enable': `${enable}` }),
    ...(sharedWith && { 'mesh.route.share-with': sharedWith }),
    ...(networkLabel && { [`traefik.${provider}.network`]: networkLabel }),
    ...Object.fromEntries(toLabels('traefik.http', httpOptions(workload, services, write))),
  }
}

/**
 * Returns the text of the dynamic file.
 *
 * @param markers - If given, a further router answers `markerProbe` as soon as these middlewares exist.
 */
export function dynamicFileOf(
  setup: Setup,
  markers?: readonly string[],
  write: HostWriter = String,
): string {
  const { file } = setup
  const { host, ...request } = markerProbe(setup)
  const marker = {
    ...request,
    name: 'marker',
    hosts: [host],
    priority: 9999,
    backend: 'noop@internal',
  }
  const routers = markers ? [...file.routers, { ...marker, middlewares: markers }] : file.routers
  const services = mapValues(file.servers, (server) => ({
    loadBalancer: { servers: [{ url: `http://${write(server)}:${taskPort}` }] },
  }))
  return JSON.stringify({ http: httpOptions({ ...file, routers }, services, write) })
}

/** Returns the flags of Traefik's providers. */
export const providerFlags = (
  providers: readonly Workload['provider'][],
  isExposedByDefault: boolean,
  filePath: string,
): string[] => [
  `--providers.file.filename=${filePath}`,
  ...providers.flatMap((name) => [
    `--providers.${name}.exposedByDefault=${isExposedByDefault}`,
    `--providers.${name}.network=proxy`,
  ]),
]

const linesOf = ({ routers, middlewares }: Setup['file'] | Workload): string[] => [
  ...Object.entries(middlewares).map(
    ([name, one]) => `  middleware ${name}: ${Object.values(one).join(' ')}`,
  ),
  ...routers.map(
    (one) =>
      `  router ${one.name}: ${Object.entries(routerOptions(one)).map(describeOption).join(' ')}`,
  ),
]

/** Prints a set-up, with a line for each workload and router. */
export function describeSetup({ isExposedByDefault, workloads, file }: Setup): string {
  return [
    `exposedByDefault=${isExposedByDefault}; the file has the servers ${JSON.stringify(file.servers)}`,
    ...linesOf(file),
    ...workloads.flatMap((one) => {
      const { networks, networkLabel, enable, backend, passesHost, admits, sharedWith } = one
      const facts = Object.entries({
        networks,
        networkLabel,
        enable,
        backend,
        passesHost,
        admits,
        sharedWith,
      })
      const given = facts.filter(([, value]) => value !== undefined).map(describeOption)
      return [`${one.name}@${one.provider}: ${given.join(' ')}`, ...linesOf(one)]
    }),
  ].join('\n')
}

const describeOption = ([name, value]: [string, unknown]): string =>
  toLabels(name, value).flat().join('=')
