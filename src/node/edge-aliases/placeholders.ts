// The idle containers that reserve the names and addresses of aliases in the engine.
import { isIPv4, isIPv6 } from 'node:net'
import type { ContainerInfo } from 'dockerode'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { placeholderLabel, type AliasObstacle, type EdgeAlias } from '#model/edge/aliases/alias.ts'
import type { DockerCalls } from '../containers/docker/calls.ts'
import { networkOf } from '../containers/docker/docker-networks.ts'
import type { EngineNetwork } from '../containers/engine-networks.ts'
import type { AddressHoldersDeps } from '../containers/standalone/address-holders.ts'
import { ensurePauseImage } from './pause-image.ts'

/** A running placeholder. */
export interface Placeholder {
  readonly alias: EdgeAlias
  readonly pid: number
  /** The name of its network's Linux bridge. */
  readonly device: string
  readonly subnets: readonly string[]
  /** The addresses that the engine has given it. */
  readonly addresses: readonly string[]
}

/** An alias without a running placeholder. */
export interface BlockedAlias {
  readonly alias: EdgeAlias
  readonly obstacle: AliasObstacle
  readonly detail?: string
}

/** Returns the value of a placeholder's label. A placeholder with another value is replaced. */
const specOf = ({ Names, Addresses = [] }: EdgeAlias, network: EngineNetwork): string =>
  [network.id.slice(0, 12), ...Names, ...Addresses].join(',')

/** Whether a container has one of the alias's fixed addresses, or one of its names as its own name. */
function isRival(container: ContainerInfo, { Network, Names, Addresses = [] }: EdgeAlias): boolean {
  const endpoint = container.NetworkSettings.Networks[Network]
  if (!endpoint?.IPAddress) return false
  return (
    [endpoint.IPAddress, endpoint.GlobalIPv6Address].some((it) => Addresses.includes(it)) ||
    container.Names.some((name) => Names.includes(name.slice(1)))
  )
}

/** Creates, starts and removes the placeholders of one engine. */
export class Placeholders {
  readonly #calls: DockerCalls
  readonly #isOwnPid: AddressHoldersDeps['isOwnPid']

  constructor(calls: DockerCalls, isOwnPid: AddressHoldersDeps['isOwnPid']) {
    this.#calls = calls
    this.#isOwnPid = isOwnPid
  }

  /**
   * Makes the placeholders match the aliases. Each alias fails alone.
   *
   * @param mayRemove - Whether the aliases are known to be current.
   * @param onStart - Called before the engine starts an alias's placeholder.
   * @returns Null if it has changed nothing, because it would have to remove a placeholder.
   * @throws MeshError if the engine does not list or remove containers.
   */
  async sync(
    aliases: readonly EdgeAlias[],
    mayRemove: boolean,
    onStart: (alias: EdgeAlias) => void,
  ): Promise<(Placeholder | BlockedAlias)[] | null> {
    const calls = this.#calls
    const networks = (await calls.listNetworks()).map(networkOf)
    const labelled = await calls.listContainers({
      all: true,
      filters: { label: [placeholderLabel] },
    })
    // A task, or the check of its backup, can inherit the label from an image that a releaser has built.
    const existing = labelled.filter(({ Labels }) => !('mesh.task' in Labels))
    const wanted = aliases.map((alias) => {
      const network = networks.find(({ name }) => name === alias.Network)
      const spec = network && specOf(alias, network)
      const id = existing.find(({ Labels }) => Labels[placeholderLabel] === spec)?.Id
      return { alias, network, id }
    })

    const stale = existing.filter(({ Id }) => !wanted.some(({ id }) => id === Id))
    if (stale.length > 0 && !mayRemove) return null
    await Promise.all(stale.map(({ Id }) => calls.removeContainer(Id)))

    // Concurrent imports would each make an image.
    let image: Promise<string> | undefined
    const results = wanted.map(
      async ({ alias, network, id }): Promise<Placeholder | BlockedAlias> => {
        if (network === undefined) return { alias, obstacle: 'no-network' }
        const { device, subnets, overlay } = network
        // The name of the device becomes part of rules.
        if (overlay || !device || !/^[\w.-]+$/.test(device)) return { alias, obstacle: 'no-bridge' }
        try {
          id ??= await this.#create(alias, network, await (image ??= ensurePauseImage(calls)))
          return await this.#run(id, { alias, device, subnets }, onStart)
        } catch (error) {
          return { alias, obstacle: 'engine', detail: describeFault(error) }
        }
      },
    )
    return Promise.all(results)
  }

  async #create(alias: EdgeAlias, network: EngineNetwork, Image: string): Promise<string> {
    const { Network, Names, Addresses = [] } = alias
    const IPAMConfig = {
      IPv4Address: Addresses.find(isIPv4) ?? '',
      IPv6Address: Addresses.find(isIPv6) ?? '',
    }
    const { id } = await this.#calls.run((abortSignal) =>
      this.#calls.docker.createContainer({
        abortSignal,
        name: `meshd-edge-${Network}`,
        Image,
        // A program with the pid 1 ignores SIGTERM, which would delay the engine's shutdown.
        StopSignal: 'SIGKILL',
        Labels: {
          [placeholderLabel]: specOf(alias, network),
          'traefik.enable': 'false',
          'com.centurylinklabs.watchtower.enable': 'false',
        },
        HostConfig: {
          NetworkMode: Network,
          // After a reboot, the names exist as early as the containers that look them up.
          RestartPolicy: { Name: 'unless-stopped' },
          CapDrop: ['ALL'],
          ReadonlyRootfs: true,
          LogConfig: { Type: 'none', Config: {} },
        },
        NetworkingConfig: { EndpointsConfig: { [Network]: { Aliases: [...Names], IPAMConfig } } },
      }),
    )
    return id
  }

  /** Starts a placeholder unless it runs, or a container such as Traefik still has its place. */
  async #run(
    id: string,
    place: Omit<Placeholder, 'pid' | 'addresses'>,
    onStart: (alias: EdgeAlias) => void,
  ): Promise<Placeholder | BlockedAlias> {
    const calls = this.#calls
    const { alias } = place
    let info = await calls.inspectContainer(id)
    if (!info?.State.Running) {
      const neighbours = await calls.listContainers({ filters: { network: [alias.Network] } })
      const rival = neighbours.find((it) => it.Id !== id && isRival(it, alias))
      if (rival) return { alias, obstacle: 'in-use', detail: rival.Names[0]?.slice(1) ?? '' }
      onStart(alias)
      await calls.run(() => calls.docker.getContainer(id).start())
      info = await calls.inspectContainer(id)
    }

    const pid = info?.State.Pid
    const endpoint = info?.NetworkSettings.Networks[alias.Network]
    // After `docker network disconnect`, only a new container has the names again.
    if (endpoint === undefined) await calls.removeContainer(id)
    if (!pid || endpoint === undefined) return { alias, obstacle: 'engine' }
    if (!(await this.#isOwnPid(pid, id))) {
      return { alias, obstacle: 'kernel', detail: "it is not in the engine's PID namespace" }
    }
    const addresses = [endpoint.IPAddress, endpoint.GlobalIPv6Address].filter(Boolean)
    return { ...place, pid, addresses }
  }
}
