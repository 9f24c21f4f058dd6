// The stacks of the sites benchmark. A stack has two sites with three routers, a password and a login,
// and also a database, a secret and a network of its own.

import { hash } from 'node:crypto'
import { stringify } from 'yaml'
import type { ServiceSpec } from '#model/docker.ts'

type StackLabels = Readonly<Record<string, string>>

/** The compared nodes: this checkout, and a Swarm with Traefik. */
export type SiteSide = 'ours' | 'swarm'

/** A stack, and the orchestrator that gets it. */
export interface SiteStack {
  readonly name: string
  /** With 0, the stack has no containers, and only a middleware answers its visitors. */
  readonly replicas: 0 | 1
  readonly side: SiteSide
}

interface SiteService {
  readonly name: string
  readonly labels: StackLabels
  readonly networks: readonly ('default' | 'proxy')[]
}

const command = ['sh', '-c', 'echo ok >/tmp/index.html && exec httpd -f -h /tmp']
const environment = Array.from({ length: 8 }, (_, at) => `SETTING_${at}=some value ${at}`)

/** The path that a shared middleware redirects on every site. */
export const redirectedPath = '/old'

const sharedMiddlewares = traefikLabels('middlewares', {
  'moved.redirectregex.regex': `${redirectedPath}$`,
  'moved.redirectregex.replacement': '/',
  'secure.headers.stsseconds': '86400',
  'secure.headers.framedeny': 'true',
  'compress.compress': 'true',
  'office.ipallowlist.sourcerange': '198.18.0.0/15,10.0.0.0/8',
  'login.forwardauth.address': 'http://infra_auth:80/',
})

/** Only the sites may call the database. Swarm has no such rule. */
const databaseLabelsOf = ({ side }: SiteStack): StackLabels =>
  side === 'swarm' ? {} : { 'mesh.callers': 'web,api' }

/** Returns the host names of a stack's two sites. */
export const hostsOf = (stack: string): readonly [web: string, api: string] => [
  `www.${stack}.test`,
  `api.${stack}.test`,
]

/** Returns the label that makes an object part of a stack. */
export const namespaceLabel = ({ name }: SiteStack): StackLabels => ({
  'com.docker.stack.namespace': name,
})

/** Returns the service `auth`, which accepts every login and defines the shared middlewares. */
export function loginSpec(stack: SiteStack): ServiceSpec {
  const labels = { ...siteLabels(stack, 'auth', 'auth.test'), ...sharedMiddlewares }
  return specOf(stack, { name: 'auth', labels, networks: ['proxy'] }, [])
}

/** Returns the services of a stack for the Engine API. Its network and its secret must exist. */
export const serviceSpecs = (stack: SiteStack, secretId: string): ServiceSpec[] =>
  servicesOf(stack).map((service) => specOf(stack, service, [secretId]))

/** Returns the same services as a file for `stack deploy`. */
export function stackFile(stack: SiteStack, secretPath: string): string {
  const common = {
    image: 'busybox',
    command,
    environment,
    secrets: ['key'],
    stop_signal: 'SIGKILL',
  }
  const services = servicesOf(stack).map(({ name, labels, networks }) => {
    // meshctl polls for the monitor period, while Docker's CLI does not wait at all.
    const deploy = {
      update_config: { monitor: '1s' },
      labels,
      replicas: stack.replicas,
      endpoint_mode: endpointModeOf(stack),
    }
    return [name, { ...common, networks, deploy }] as const
  })
  return stringify({
    version: '3.8',
    services: Object.fromEntries(services),
    secrets: { key: { file: secretPath } },
    networks: { proxy: { external: true } },
  })
}

function servicesOf(stack: SiteStack): SiteService[] {
  const { name } = stack
  const [webHost, apiHost] = hostsOf(name)
  const adminRule = `Host(\`${webHost}\`) && PathPrefix(\`/admin\`)`
  const users = `ann:{SHA}${hash('sha1', name, 'base64')}`
  const webLabels = {
    ...siteLabels(stack, `${name}-web`, webHost),
    ...routerLabels(`${name}-admin`, adminRule, `${name}-web`, ['office', `${name}-password`]),
    ...traefikLabels(`middlewares.${name}-password`, { 'basicauth.users': users }),
  }
  const apiLabels = siteLabels(stack, `${name}-api`, apiHost, ['login'])

  return [
    { name: 'db', labels: databaseLabelsOf(stack), networks: ['default'] },
    { name: 'api', labels: apiLabels, networks: ['default', 'proxy'] },
    { name: 'web', labels: webLabels, networks: ['default', 'proxy'] },
  ]
}

function specOf(stack: SiteStack, service: SiteService, secretIds: readonly string[]): ServiceSpec {
  const File = { Name: 'key', UID: '0', GID: '0', Mode: 0o444 }
  return {
    Name: `${stack.name}_${service.name}`,
    Labels: { ...namespaceLabel(stack), ...service.labels },
    Mode: { Replicated: { Replicas: stack.replicas } },
    EndpointSpec: { Mode: endpointModeOf(stack) },
    TaskTemplate: {
      ContainerSpec: {
        Image: 'busybox',
        Args: command,
        Labels: namespaceLabel(stack),
        Env: environment,
        Secrets: secretIds.map((SecretID) => ({ SecretID, SecretName: `${stack.name}_key`, File })),
        StopSignal: 'SIGKILL',
      },
      Networks: service.networks.map((network) => ({
        Target: network === 'default' ? `${stack.name}_default` : network,
        Aliases: [service.name],
      })),
    },
  }
}

/** Swarm's running services get no virtual IP, for which Swarm needs a kernel with IPVS. */
const endpointModeOf = ({ side, replicas }: SiteStack) =>
  side === 'swarm' && replicas > 0 ? 'dnsrr' : 'vip'

function siteLabels(
  stack: SiteStack,
  name: string,
  host: string,
  guards: readonly string[] = [],
): StackLabels {
  return {
    'traefik.enable': 'true',
    'traefik.swarm.network': 'proxy',
    // Without this label, Traefik drops the routers of a service that has no tasks.
    ...(stack.side === 'swarm' && stack.replicas === 0 && { 'traefik.swarm.lbswarm': 'true' }),
    ...traefikLabels(`services.${name}`, { 'loadbalancer.server.port': '80' }),
    ...routerLabels(name, `Host(\`${host}\`)`, name, guards),
  }
}

function routerLabels(
  name: string,
  rule: string,
  service: string,
  guards: readonly string[],
): StackLabels {
  const middlewares = ['moved', 'secure', 'compress', ...guards].join()
  const options = { rule, service, entrypoints: 'websecure', tls: 'true', middlewares }
  return traefikLabels(`routers.${name}`, options)
}

function traefikLabels(prefix: string, options: StackLabels): StackLabels {
  return Object.fromEntries(
    Object.entries(options).map(([key, value]) => [`traefik.http.${prefix}.${key}`, value]),
  )
}
