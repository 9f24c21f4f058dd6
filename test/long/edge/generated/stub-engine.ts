// Stands in for an engine, its networks and its DNS. Each workload has a loopback address of its own.
import type { ServerResponse } from 'node:http'
import { lookUp, networks, traefikNetworks, type Setup, type Workload } from './setup.ts'
import { labelsOf, markerLabels, type HostWriter } from './traefik-config.ts'

/** Returns the address of the workload with this index on a network. */
export const addressOf = (at: number, network: string): string =>
  `127.78.${networks.indexOf(network)}.${at + 1}`

/** Returns an address at which nothing listens. */
const deadAddress = (at: number): string => `127.79.0.${at + 2}`

/** Resolves names as in Traefik's container. Different names stay different, so definitions still clash. */
export const resolverOf =
  ({ workloads }: Setup): HostWriter =>
  (host) => {
    const [found] = lookUp(workloads, host)
    if (found) return addressOf(workloads.indexOf(found), found.name === host ? 'proxy' : 'side')
    return deadAddress(workloads.flatMap(({ name, shortName }) => [name, shortName]).indexOf(host))
  }

interface Listed {
  readonly Name: string
  readonly Labels: Record<string, string>
  readonly addresses: readonly (readonly [network: string, address: string])[]
}

/** The Docker API for Traefik. On a network that Traefik is not on, it reports dead addresses. */
export class StubEngine {
  #services: readonly Listed[] = []
  #containers: readonly Listed[] = []
  #events: ServerResponse | undefined

  /** Replaces all workloads. Each provider also gets a middleware with the name `marker`. */
  load(setup: Setup, marker: string): void {
    const describe = (one: Workload): Listed => {
      const at = setup.workloads.indexOf(one)
      const addresses = one.networks.map(
        (name) =>
          [name, traefikNetworks.includes(name) ? addressOf(at, name) : deadAddress(at)] as const,
      )
      return { Name: one.name, Labels: labelsOf(one, resolverOf(setup)), addresses }
    }
    const list = (provider: string): Listed[] => [
      ...setup.workloads.filter((one) => one.provider === provider).map(describe),
      { Name: marker, Labels: markerLabels(marker), addresses: [['proxy', deadAddress(0)]] },
    ]

    this.#services = list('swarm')
    this.#containers = list('docker')
    this.#announce()
  }

  answer(url: URL, response: ServerResponse): void {
    if (url.pathname.endsWith('/events')) {
      this.#events = response
      this.#announce()
    } else response.end(JSON.stringify(this.#bodyOf(url)))
  }

  #announce(): void {
    this.#events?.write('{"Type":"container","Action":"start"}\n')
  }

  #bodyOf({ pathname, searchParams }: URL): unknown {
    const [kind, id] = pathname.split('/').slice(2)
    switch (kind ?? '') {
      case 'networks':
        return networks.map((Id) => ({ Id, Name: Id, Scope: 'swarm', Driver: 'overlay' }))
      case 'services':
        return this.#services.map(serviceOf)
      case 'tasks':
        return this.#services
          .filter(({ Name }) => searchParams.get('filters')?.includes(`"${Name}"`))
          .map(taskOf)
      case 'containers':
        if (id === 'json') return this.#containers.map(({ Name }) => ({ Id: Name }))
        return this.#containers.filter(({ Name }) => Name === id).map(containerOf)[0] ?? {}
      default:
        return { Version: '28.0.0', ApiVersion: '1.47' }
    }
  }
}

const serviceOf = ({ Name, Labels, addresses }: Listed): object => ({
  ID: Name,
  Spec: { Name, Labels, EndpointSpec: { Mode: 'vip' } },
  Endpoint: { VirtualIPs: addresses.map(([NetworkID, ip]) => ({ NetworkID, Addr: `${ip}/24` })) },
})

const taskOf = ({ Name, addresses }: Listed): object => ({
  ID: `task-${Name}`,
  Slot: 1,
  Status: { State: 'running' },
  NetworksAttachments: addresses.map(([ID, ip]) => ({ Network: { ID }, Addresses: [`${ip}/24`] })),
})

const containerOf = ({ Name, Labels, addresses }: Listed): object => ({
  Id: Name,
  Name: `/${Name}`,
  State: { Running: true, Status: 'running' },
  Config: { Labels },
  HostConfig: { NetworkMode: 'bridge' },
  NetworkSettings: {
    Networks: Object.fromEntries(addresses.map(([name, IPAddress]) => [name, { IPAddress }])),
  },
})
