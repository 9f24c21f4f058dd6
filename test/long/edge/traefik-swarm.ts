import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after } from 'node:test'
import { labelsOf, type ServiceLabels } from '#test/src/model/edge/label-cases.ts'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { condaProgram } from '#test/support/conda-program.ts'

/**
 * Returns the IP address of a service's only task. If a label has the value `proxy`, the task is also
 * on the network of that name, where it has the address of the service `proxy`.
 */
type AddressOf = (service: string) => string

/** A running Traefik. It loads the services shortly after `deploy`. */
interface TraefikSwarm {
  readonly proxy: ProxyAddress
  deploy(services: ServiceLabels): void
}

/** Starts Traefik 3 with its Swarm provider on a stub of the Docker API, until the file's tests end. */
export async function startTraefik(
  addressOf: AddressOf,
  flags: readonly string[] = [],
): Promise<TraefikSwarm> {
  let deployed: ServiceLabels = {}
  const proxy = await startTraefikOn(
    (url, response) => response.end(JSON.stringify(respond(url, deployed, addressOf))),
    ['swarm'],
    ['--providers.swarm.exposedByDefault=false', ...flags],
  )
  return { proxy, deploy: (services) => void (deployed = services) }
}

/** Starts Traefik 3 with providers that ask `answer` in place of the Docker API, until the tests end. */
export async function startTraefikOn(
  answer: (url: URL, response: ServerResponse) => void,
  providers: readonly ('swarm' | 'docker')[],
  flags: readonly string[],
): Promise<ProxyAddress> {
  const docker = createServer((request, response) => {
    response.writeHead(200, { 'content-type': 'application/json', 'api-version': '1.47' })
    answer(new URL(request.url ?? '', 'http://docker'), response)
  })
  await once(docker.listen(0, '127.0.0.1'), 'listening')
  const endpoint = `tcp://127.0.0.1:${(docker.address() as AddressInfo).port}`
  const proxy = { host: '127.0.0.1', web: await freePort(), websecure: await freePort() }
  const traefik = spawn(
    await condaProgram('traefik'),
    [
      `--entryPoints.web.address=${proxy.host}:${proxy.web}`,
      `--entryPoints.websecure.address=${proxy.host}:${proxy.websecure}`,
      ...providers.map((name) => `--providers.${name}.endpoint=${endpoint}`),
      '--providers.swarm.refreshSeconds=100ms',
      '--providers.providersThrottleDuration=10ms',
      '--global.checkNewVersion=false',
      ...flags,
    ],
    { stdio: 'ignore' },
  )
  after(() => {
    traefik.kill('SIGKILL')
    docker.close().closeAllConnections()
  })
  return proxy
}

function respond(
  { pathname, searchParams }: URL,
  deployed: ServiceLabels,
  addressOf: AddressOf,
): unknown {
  if (pathname.endsWith('/networks')) {
    return ['net', 'proxy'].map((Id) => ({ Id, Name: Id, Scope: 'swarm', Driver: 'overlay' }))
  }
  if (pathname.endsWith('/services')) {
    return Object.entries(deployed).map(([Name, short]) => ({
      ID: Name,
      Spec: { Name, Labels: labelsOf(Name, short), EndpointSpec: { Mode: 'vip' } },
      Endpoint: { VirtualIPs: [{ NetworkID: 'net', Addr: '127.0.77.254/24' }] },
    }))
  }
  if (!pathname.endsWith('/tasks')) return { Version: '28.0.0', ApiVersion: '1.47' }
  const filters = JSON.parse(searchParams.get('filters') ?? '') as { service: object }
  const [name = ''] = Object.keys(filters.service)
  const attachment = (ID: string, task: string) => ({
    Network: { ID },
    Addresses: [`${addressOf(task)}/24`],
  })
  const isOnProxy = Object.values(deployed[name] ?? {}).includes('proxy')
  const NetworksAttachments = [
    attachment('net', name),
    ...(isOnProxy ? [attachment('proxy', 'proxy')] : []),
  ]
  return [{ ID: `task-${name}`, Slot: 1, Status: { State: 'running' }, NetworksAttachments }]
}
