import type { Clock } from '#mesh/base/clock.ts'
import type { Log } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { floatingAddressesOf } from '#model/cluster/floating-address.ts'
import { HostWatch } from '#platform/runtime/host-watch.ts'
import type { IngressSupervisor } from '../ingress-control/ingress-supervisor.ts'
import { coalesce, type ClusterStore } from '../state/cluster-store.ts'
import type { AddressHost } from './address-host.ts'
import { AddressKeeper, type NodeFitness } from './address-keeper.ts'
import type { HostLinks } from './placement.ts'

/** What the floating addresses of a node need of the daemon. */
export interface FloatingAddressesDeps {
  readonly node: Pick<MeshNode, 'self' | 'publish'>
  readonly store: Pick<ClusterStore, 'view' | 'onChange'>
  readonly host: AddressHost
  /** The address of published ports; `0.0.0.0` or `::` for all addresses. */
  readonly publishAddr: string
  readonly clock: Clock
  readonly log: Log
}

type FollowedIngress = Pick<
  IngressSupervisor,
  'isWorking' | 'isSilent' | 'bindStates' | 'onWorkingChange' | 'notifyAddressAdded'
>

/**
 * Longest wait for the handover of all floating addresses when the daemon stops. It is longer than
 * a node waits for its successor.
 */
export const maxHandOverMs = 15_000
const coalesceMs = 20
/** The least time between two readings of the host. Each container changes its links. */
const hostPeriodMs = 500

/**
 * Runs an `AddressKeeper` for every floating address of the catalog. Disposal removes the addresses
 * that this node has.
 */
export class FloatingAddresses implements Disposable {
  readonly #deps: FloatingAddressesDeps
  readonly #keepers = new Map<string, AddressKeeper>()
  readonly #requestUpdate: () => void
  readonly #unsubscribe: () => void
  #watch: HostWatch | null = null
  /** The cached network configuration of the host, or null if it must be read again. */
  #links: HostLinks | null = null
  #ingress: FollowedIngress | null = null
  #handedOver: PromiseWithResolvers<void> | null = null
  #isClosed = false

  constructor(deps: FloatingAddressesDeps) {
    this.#deps = deps
    this.#requestUpdate = coalesce(deps.clock, coalesceMs, () => this.#update())
    this.#unsubscribe = deps.store.onChange(() => this.#onChange())
    this.#onChange()
  }

  /**
   * Begins to follow the state of the ingress. Until this call, the node claims no address, and
   * keeps those that an earlier daemon has left.
   */
  follow(ingress: FollowedIngress): void {
    this.#ingress = ingress
    ingress.onWorkingChange(() => this.#onChange())
    this.#onChange()
  }

  /** Gives every address away, and resolves once its new connections go to a successor, or there is none. */
  handOver(): Promise<void> {
    this.#handedOver ??= Promise.withResolvers()
    this.#update()
    return this.#handedOver.promise
  }

  /** Stops, and leaves the addresses with a fresh lease to the next daemon. */
  detach(): void {
    this.#close((keeper) => keeper.detach())
  }

  [Symbol.dispose](): void {
    this.#close((keeper) => keeper.remove())
  }

  #close(end: (keeper: AddressKeeper) => void): void {
    this.#isClosed = true
    this.#unsubscribe()
    this.#watch?.[Symbol.dispose]()
    for (const keeper of this.#keepers.values()) end(keeper)
    this.#keepers.clear()
    this.#handedOver?.resolve()
  }

  #onChange(): void {
    const { catalog } = this.#deps.store.view
    if (this.#keepers.size + floatingAddressesOf(catalog).length > 0) this.#requestUpdate()
  }

  #update(): void {
    if (this.#isClosed) return
    const addresses = floatingAddressesOf(this.#deps.store.view.catalog)
    for (const [address, keeper] of this.#keepers) {
      if (addresses.some(({ Address }) => Address === address)) continue
      keeper.remove()
      this.#keepers.delete(address)
    }
    this.#watchHost(addresses.length > 0)
    for (const address of addresses) {
      const keeper = this.#keepers.getOrInsertComputed(address.Address, (key) => this.#create(key))
      keeper.update(address, this.#fitnessFor(address.Address), this.#ingress)
    }
    if ([...this.#keepers.values()].every((it) => it.isHandedOver)) this.#handedOver?.resolve()
  }

  #watchHost(isNeeded: boolean): void {
    const { clock, host } = this.#deps
    if (isNeeded) {
      this.#watch ??= new HostWatch(clock, host.events, hostPeriodMs, () => {
        this.#links = null
        this.#update()
      })
      return
    }
    this.#watch?.[Symbol.dispose]()
    this.#watch = null
    this.#links = null
  }

  #fitnessFor(address: string): NodeFitness {
    if (this.#handedOver !== null) return 'stopping'
    if (!['0.0.0.0', '::', address].includes(this.#deps.publishAddr)) return 'publish-addr'
    if (this.#ingress === null) return 'starting'
    return this.#ingress.isWorking ? 'fit' : 'no-ingress'
  }

  #create(address: string): AddressKeeper {
    const { host, log } = this.#deps
    return new AddressKeeper(address, {
      ...this.#deps,
      log: log.child('address'),
      readLinks: () => (this.#links ??= host.read()),
      requestUpdate: this.#requestUpdate,
      onAddressChange: (isAdded) => {
        this.#links = null
        if (isAdded) this.#ingress?.notifyAddressAdded()
      },
    })
  }
}
