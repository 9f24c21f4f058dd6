import type { ContainerInfo, ContainerInspectInfo, NetworkInspectInfo } from 'dockerode'
import { sleep, type Clock } from '../../../mesh/base/clock.ts'
import type { Json } from '../../../mesh/base/json.ts'
import type { Log } from '../../../mesh/base/log.ts'
import { networksOf, overlayLabel } from '../../model/network.ts'
import type { ClusterView, ContainerRecord } from '../../model/observed.ts'
import { failureReason } from '../engine-fault.ts'
import { DockerCalls } from './calls.ts'
import { hasTaskName } from './container-state.ts'
import { DockerClient } from './docker-client.ts'
import { DockerEvents } from './events.ts'

/** What `StandaloneContainers` needs from the daemon. */
export interface StandaloneContainersDeps {
  readonly clock: Clock
  readonly log: Log
  /** `publish` sets a gossiped record, or deletes it with null. It returns the reason of a refusal. */
  readonly node: { publish(key: string, value: Json): string | null }
  readonly view: () => ClusterView
}

/** The overlay network that one of the engine's networks is part of. */
interface Overlay {
  readonly id: string
  readonly gateway: string
}

/** Upper bound of the time for which a lost event leaves a record wrong. */
const listPeriodMs = 10_000
/** Minimum time between two listings, because every task causes events too. */
const minIntervalMs = 50
/** A node has 2,048 records, and its tasks need the rest. */
const maxContainers = 512
/** These keep a record small, and within what other nodes accept. */
const maxAliases = 32
const maxNameLength = 255
const maxConcurrentInspections = 16
/** A container that is blocked in the engine must not delay the records of the others for long. */
const inspectTimeoutMs = 3000

/**
 * Publishes a `container/<id>` record for each running container that is on an overlay network and
 * is not a task, whichever socket it was started through. Records are kept while the engine does not
 * respond, since its containers may still run.
 */
export class StandaloneContainers implements Disposable {
  readonly #deps: StandaloneContainersDeps
  readonly #client: DockerClient
  readonly #calls: DockerCalls
  readonly #events: DockerEvents
  readonly #cancelPeriod: () => void
  /** The revision that each published record describes, by container id. */
  readonly #revisions = new Map<string, string>()
  #isSyncing = false
  #isStale = false
  #isClosed = false
  #lastWarning = ''

  constructor(socketPath: string, deps: StandaloneContainersDeps) {
    const { clock, log, view } = deps
    this.#deps = deps
    this.#client = new DockerClient(socketPath)
    this.#calls = new DockerCalls(clock)
    const syncIfNeeded = (): void => {
      const hasAttachable = networksOf(view().catalog).some(({ isAttachable }) => isAttachable)
      if (hasAttachable || this.#revisions.size > 0) void this.#sync()
    }
    this.#events = new DockerEvents({
      client: this.#client,
      filters: {
        type: ['container', 'network'],
        event: ['start', 'die', 'rename', 'connect', 'disconnect'],
      },
      clock,
      log,
      onEvent: syncIfNeeded,
      // Does not wait for the catalog: the former daemon's records expire within seconds.
      onConnect: () => void this.#sync(),
    })
    this.#cancelPeriod = clock.every(listPeriodMs, syncIfNeeded)
  }

  /** Stops watching. The records stay, because the containers keep running. */
  [Symbol.dispose](): void {
    this.#isClosed = true
    this.#cancelPeriod()
    this.#events.close()
  }

  async #sync(): Promise<void> {
    this.#isStale = true
    if (this.#isSyncing) return
    this.#isSyncing = true
    while (this.#isStale && !this.#isClosed) {
      this.#isStale = false
      await this.#syncOnce().catch((error: unknown) => {
        this.#deps.log.debug({ reason: failureReason(error) }, 'cannot list stand-alone containers')
      })
      await sleep(this.#deps.clock, minIntervalMs)
    }
    this.#isSyncing = false
  }

  async #syncOnce(): Promise<void> {
    const overlays = await this.#listOverlays()
    const attached = await this.#listAttached([...overlays.keys()])
    if (attached.length > maxContainers) this.#warn(`the limit is ${maxContainers} on a node`)
    // The engine lists the newest first, and the oldest keep their records.
    const containers = attached.slice(-maxContainers)
    const ids = new Set(containers.map(({ Id }) => Id))
    for (const id of this.#revisions.keys()) {
      if (!ids.has(id) && this.#publish(id, null)) this.#revisions.delete(id)
    }
    const changed = containers.filter((each) => this.#revisions.get(each.Id) !== revisionOf(each))
    for (let at = 0; at < changed.length; at += maxConcurrentInspections) {
      const batch = changed.slice(at, at + maxConcurrentInspections)
      await Promise.allSettled(batch.map((container) => this.#update(container, overlays)))
    }
  }

  /** Returns the overlay networks by the id of their network in the engine. */
  async #listOverlays(): Promise<Map<string, Overlay>> {
    const filters = { label: [overlayLabel] }
    const networks: NetworkInspectInfo[] = await this.#calls.run((abortSignal) =>
      this.#client.docker.listNetworks({ filters, abortSignal }),
    )
    return new Map(
      networks.map(({ Id, Labels, IPAM }) => [
        Id,
        { id: Labels?.[overlayLabel] ?? '', gateway: IPAM?.Config?.[0]?.Gateway ?? '' },
      ]),
    )
  }

  async #listAttached(network: string[]): Promise<ContainerInfo[]> {
    if (network.length === 0) return []
    const running = await this.#calls.run((abortSignal) =>
      this.#client.docker.listContainers({ filters: { network }, abortSignal }),
    )
    return running.filter(
      ({ Labels, Names }) => !('mesh.task' in Labels && hasTaskName(Labels, Names)),
    )
  }

  /** A listing has neither the hostname nor the aliases, so the container is inspected. */
  async #update(container: ContainerInfo, overlays: ReadonlyMap<string, Overlay>): Promise<void> {
    const { Id } = container
    const info = await this.#calls.run(
      (abortSignal) => this.#client.docker.getContainer(Id).inspect({ abortSignal }),
      inspectTimeoutMs,
    )
    const record = recordOf(info, overlays)
    if (this.#publish(Id, record.attachments.length === 0 ? null : record)) {
      this.#revisions.set(Id, revisionOf(container))
    }
  }

  #publish(id: string, record: ContainerRecord | null): boolean {
    if (this.#isClosed) return false
    const refusal = this.#deps.node.publish(`container/${id}`, record as Json)
    if (refusal !== null) this.#warn(`its record was refused: ${refusal}`)
    return refusal === null
  }

  #warn(reason: string): void {
    if (reason === this.#lastWarning) return
    this.#lastWarning = reason
    this.#deps.log.warn(
      { reason },
      'other nodes cannot resolve the name of a stand-alone container',
    )
  }
}

/** Changes with a rename, a start and a `network connect`, since endpoint ids are never reused. */
function revisionOf({ Names, NetworkSettings }: ContainerInfo): string {
  const endpoints = Object.values(NetworkSettings?.Networks ?? {}).map((each) => each.EndpointID)
  return [...Names, ...endpoints].sort().join(' ')
}

function recordOf(
  info: ContainerInspectInfo,
  overlays: ReadonlyMap<string, Overlay>,
): ContainerRecord {
  const endpoints = Object.values(info.NetworkSettings.Networks ?? {})
  const attachments = endpoints.flatMap((endpoint) => {
    const overlay = overlays.get(endpoint.NetworkID)
    if (overlay === undefined || !endpoint.IPAddress) return []
    const names = (endpoint.Aliases ?? []) as readonly string[]
    const aliases = names.filter(({ length }) => length <= maxNameLength).slice(0, maxAliases)
    return [{ networkId: overlay.id, address: endpoint.IPAddress, aliases }]
  })
  // The API adds a gateway to `Dns`. A query that is forwarded there would loop.
  const gateways = new Set(Array.from(overlays.values(), ({ gateway }) => gateway))
  const servers = (info.HostConfig.Dns ?? []) as readonly string[]
  const dnsServers = servers.filter((server) => !gateways.has(server)).slice(0, maxAliases)
  return {
    name: info.Name.slice(1, 1 + maxNameLength),
    hostname: info.Config.Hostname.slice(0, maxNameLength),
    attachments,
    ...(dnsServers.length > 0 && { dnsServers }),
    ...(endpoints.length > attachments.length && { hasOtherNetworks: true }),
  }
}
