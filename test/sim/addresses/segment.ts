// Machines on one simulated Ethernet segment. Membership, the gossip of records, the store, the election
// and the driver are the real ones. The kernel, the ingress and a client's ARP cache are simulated.
import { constants } from 'node:os'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog as log } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { DiscoveryDriver } from '#mesh/node/gossip/discovery-driver.ts'
import { MembershipDriver } from '#mesh/node/gossip/membership-driver.ts'
import { reportAddress, type AddressReport } from '#model/addresses/report.ts'
import { addressKind, addressObject, floatingAddressesOf } from '#model/cluster/floating-address.ts'
import type { FloatingAddress } from '#model/cluster/floating-address.ts'
import type { ClusterView, TaskRecord } from '#model/observed.ts'
import type { AddressHost, ResponseListener } from '#node/addresses/address-host.ts'
import { FloatingAddresses } from '#node/addresses/floating-addresses.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { leaseMs } from '#platform/kernel/interfaces.ts'
import { KernelError } from '#platform/kernel/syscalls.ts'
import type { HostListener } from '#platform/runtime/host-watch.ts'
import type { BindState } from '#wire/ingress-message.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { MemoryNetwork } from '#test/support/fakes/memory-network.ts'
import { fakeRecordSigner } from '#test/support/fakes/record-signer.ts'
import { MachineClock } from '../raft/machine-clock.ts'

export const floating = '192.0.2.50'
export const routerMac = '02:00:00:00:00:fe'
const routerAddress = '192.0.2.254'
const clientPeriodMs = 50
const pingPeriodMs = 1000

const recordOf = (service: string) =>
  [service, { service, state: 'running' } as TaskRecord] as const

interface SimulatedDaemon {
  readonly clock: MachineClock
  readonly addresses: FloatingAddresses
  readonly discovery: DiscoveryDriver<string>
  readonly view: () => ClusterView
  /** Makes the driver look again, as after a change of the catalog. */
  readonly notify: () => void
}

/** One node, with the part of its kernel that has the address. */
export class SegmentMachine {
  readonly id: NodeId
  readonly name: string
  readonly mac: string
  readonly linkAddress: string
  daemon: SimulatedDaemon | null = null
  hasIngress = true
  isPlugged = true
  /** Machines on different switches do not hear each other on the segment. The client is on switch 0. Gossip has its own network. */
  switch = 0
  /** The services of its tasks. */
  services: readonly string[] = []
  /** The number of its probes for the floating address. */
  probes = 0
  onResponse: ResponseListener | null = null
  /** Whether the ingress has stopped reporting. `hasIngress` says whether it serves. */
  isSilent = false
  /** The TCP ports that another program has. */
  takenPorts: readonly number[] = []
  onRequest: (() => void) | null = null
  hasConnections = false
  /** Whether the daemon has CAP_NET_ADMIN. */
  isPermitted = true
  /** The neighbour that gets the segments of unknown connections. */
  forwardsTo: string | null = null
  #expiresAtMs = 0
  #listener: HostListener | null = null
  readonly #world: Segment

  constructor(world: Segment, number: number) {
    this.#world = world
    this.name = `n${number}`
    this.id = world.cluster.addNode(this.name, { role: number === 1 ? 'manager' : 'worker' })
    this.mac = `02:00:00:00:00:0${number}`
    this.linkAddress = `192.0.2.${number}`
  }

  get hasAddress(): boolean {
    return this.#world.clock.monotonicMs() < this.#expiresAtMs
  }

  get isOnClientSwitch(): boolean {
    return this.isPlugged && this.switch === 0
  }

  /** @param ingressMs - How long the ingress takes to load. */
  start(ingressMs = 0): void {
    const { cluster, network, random } = this.#world
    const { id: self } = this
    const clock = new MachineClock(this.#world.clock, (act) => act())
    const seeds = [...cluster.members.values()].map(({ id, meta }) => {
      return { id, meta: { ...meta, gossipAddress: `${meta.name}:7946` } }
    })
    const { meta } = seeds.find(({ id }) => id === self) as (typeof seeds)[number]
    const host = network.attach(self, meta.gossipAddress)
    const signer = fakeRecordSigner(
      self,
      seeds.slice(0, 1).map(({ id }) => id),
    )
    const deps = { ...host, signer, clock, random, log }
    const membership = new MembershipDriver({ ...deps, eventLoopDelayMs: null }, { self, meta })
    const options = { self, epoch: clock.nowMs() }
    const discovery = new DiscoveryDriver<string>({ ...deps, isMember: () => true }, options)
    host.transport.onConnection((node, event) => membership.connectionEvent(node, event))
    host.transport.setTargets(seeds.map(({ id }) => ({ node: id, peerId: id, address: '' })))
    membership.join(seeds)
    const store = new ClusterStore({
      watchCatalog: () => () => {},
      watchMembers: (listener) => membership.watch(listener),
      watchRecords: (listener) => discovery.watch(listener),
    })
    const view = () => ({
      catalog: cluster.catalog,
      observed: { ...store.view.observed, tasks: this.#world.tasks },
    })
    const listeners: (() => void)[] = []
    const addresses = new FloatingAddresses({
      node: { self, publish: (key, value) => discovery.publish(key, value) },
      store: {
        get view() {
          return view()
        },
        onChange: (listener) => {
          listeners.push(listener)
          return store.onChange(listener)
        },
      },
      host: this.#kernel(clock),
      publishAddr: '0.0.0.0',
      clock,
      log,
    })
    const taken = { protocol: 'tcp', host: '::', state: 'taken' } as const
    const ingress = Object.defineProperties(
      {
        isWorking: true,
        isSilent: false,
        bindStates: [],
        onWorkingChange() {},
        notifyAddressAdded() {},
      },
      {
        isWorking: { get: () => this.hasIngress || this.isSilent },
        isSilent: { get: () => this.isSilent },
        bindStates: { get: (): BindState[] => this.takenPorts.map((port) => ({ ...taken, port })) },
      },
    )
    clock.after(ingressMs, () => {
      this.hasIngress = true
      addresses.follow(ingress)
    })
    clock.every(pingPeriodMs, () => {
      for (const { id, hasIngress } of this.#world.machines) {
        if (id !== self) store.setDataPath(id, hasIngress && network.reaches(self, id))
      }
    })
    const notify = (): void => listeners.forEach((listener) => listener())
    this.daemon = { clock, addresses, discovery, view, notify }
  }

  /** Ends the daemon as SIGKILL does. The ingress and the kernel's address stay. */
  killDaemon(mode: 'refused' | 'silent' = 'refused'): void {
    this.daemon?.clock.end()
    this.daemon = null
    this.onRequest = null
    this.onResponse = null
    this.#world.network.crash(this.id, mode)
  }

  powerOff(): void {
    this.killDaemon('silent')
    this.hasIngress = false
    this.#expiresAtMs = 0
  }

  setPlugged(isPlugged: boolean): void {
    this.isPlugged = isPlugged
    this.#listener?.onEvent(true)
  }

  setIngress(isWorking: boolean): void {
    this.hasIngress = isWorking
    this.daemon?.notify()
  }

  renew(): void {
    this.#expiresAtMs = this.#world.clock.monotonicMs() + leaseMs
  }

  takePorts(...ports: number[]): void {
    this.takenPorts = ports
    this.daemon?.notify()
  }

  #kernel(clock: MachineClock): AddressHost {
    const world = this.#world
    return {
      events: (listener) => {
        this.#listener = listener
        return { [Symbol.dispose]() {} }
      },
      read: () => ({
        links: [{ index: 2, name: 'eth0', mac: this.mac, hasCarrier: this.isPlugged }],
        addresses: [
          { link: 2, address: this.linkAddress, prefixLength: 24, isLeased: false },
          ...(this.hasAddress
            ? [{ link: 2, address: floating, prefixLength: 32, isLeased: true }]
            : []),
        ],
        routers: world.hasRouter ? [routerAddress] : [],
      }),
      lease: () => {
        if (!this.isPermitted) throw new KernelError('netlink', constants.errno.EPERM)
        if (!this.hasAddress) world.claims.push(this.name)
        this.renew()
      },
      remove: () => void (this.#expiresAtMs = 0),
      open: (_link, address, onResponse) => {
        if (address === floating) this.onResponse = onResponse
        return {
          isOpen: true,
          probe: () => {
            if (address === floating) this.probes += 1
            for (const mac of world.respondersTo(this, address)) {
              clock.after(1, () => onResponse(mac, false))
            }
            return this.isPlugged
          },
          announce: () => {
            if (this.isOnClientSwitch) world.clientMac = this.mac
            for (const other of world.neighboursOf(this)) {
              world.clock.after(1, () => other.onResponse?.(this.mac, true))
            }
            return this.isPlugged
          },
          [Symbol.dispose]() {},
        }
      },
      watchRequests: (_link, _address, onRequest) => {
        this.onRequest = onRequest
        return { [Symbol.dispose]: () => void (this.onRequest = null) }
      },
      forward: async (_address, to) => void (this.forwardsTo = to),
      hasConnections: async () => this.hasConnections,
    }
  }
}

/** The machines, and a client that never resolves the address again, so that only announcements reach it. */
export class Segment {
  readonly clock = new FakeClock(settleMicrotasks)
  readonly cluster = new FakeCluster()
  readonly random: SeededRandom
  readonly network: MemoryNetwork
  readonly machines: readonly SegmentMachine[]
  /** The names of the machines that have added the address, in order. */
  readonly claims: string[] = []
  /** Whether a machine outside the cluster has the address. */
  isRouterAddress = false
  /** Whether the machines have a default route on the segment. Set it before the address. */
  hasRouter = true
  /** The switch drops probes, whose sender has no address, and passes announcements. */
  dropsProbes = false
  clientMac = ''
  #unservedMs = 0

  constructor(nodes: number, seed: number) {
    this.random = new SeededRandom(seed)
    const isPlugged = (id: NodeId) => this.machines.some((it) => it.id === id && it.isPlugged)
    this.network = new MemoryNetwork({
      clock: this.clock,
      random: this.random,
      delayMs: 1,
      jitterMs: 4,
      faults: {
        passes: (from, to) => isPlugged(from) && isPlugged(to),
        travel: () => [1 + this.random.below(4)],
        deliver: (_, act) => act(),
      },
    })
    this.machines = Array.from({ length: nodes }, (_, at) => new SegmentMachine(this, at + 1))
    for (const machine of this.machines) {
      machine.start()
      this.clock.advance(this.random.below(400))
    }
    this.clock.every(clientPeriodMs, () => {
      const machine = this.machines.find(({ mac }) => mac === this.clientMac)
      if (!(machine && this.#serves(machine))) this.#unservedMs += clientPeriodMs
    })
  }

  /** The client needs every service, which may run on any machine that its holder reaches. */
  #serves(holder: SegmentMachine): boolean {
    const reached = this.machines
      .filter((it) => it === holder || this.network.reaches(holder.id, it.id))
      .flatMap(({ services }) => services)
    const hasAll = this.machines.every((it) => it.services.every((name) => reached.includes(name)))
    return holder.hasAddress && holder.hasIngress && holder.isOnClientSwitch && hasAll
  }

  get tasks(): Map<NodeId, Map<string, TaskRecord>> {
    return new Map(this.machines.map(({ id, services }) => [id, new Map(services.map(recordOf))]))
  }

  /** The machines whose kernels have the address. */
  get owners(): SegmentMachine[] {
    return this.machines.filter(({ hasAddress }) => hasAddress)
  }

  /** Creates the address or changes it. Null removes it. */
  setAddress(fields: Partial<FloatingAddress> | null): void {
    const ref = { kind: addressKind, id: floating }
    if (this.cluster.catalog.get(ref.kind, ref.id)) {
      this.cluster.apply([{ kind: 'delete', ref, ifVersion: null }])
    }
    const object = addressObject({ Address: floating, Constraints: [], ...fields })
    if (fields !== null) this.cluster.apply([{ kind: 'create', object }])
    this.notify()
  }

  /** Call it after each change of the catalog. */
  notify(): void {
    for (const { daemon } of this.machines) daemon?.notify()
  }

  /** Advances the time, and returns for how much of it the client was not served. */
  async run(ms: number): Promise<number> {
    this.#unservedMs = 0
    await this.clock.run(ms)
    return this.#unservedMs
  }

  /** The client resolves the address anew, and the response of `last` arrives last. */
  resolve(last: SegmentMachine): void {
    for (const { onRequest } of this.machines) onRequest?.()
    this.clientMac = last.mac
  }

  reportOf({ daemon }: SegmentMachine): AddressReport {
    const [address] = floatingAddressesOf(this.cluster.catalog)
    if (daemon === null || address === undefined) throw new Error('there is nothing to report')
    return reportAddress(daemon.view(), address, this.clock.nowMs())
  }

  neighboursOf(sender: SegmentMachine): SegmentMachine[] {
    return this.machines.filter(
      (it) => it !== sender && it.isPlugged && sender.isPlugged && it.switch === sender.switch,
    )
  }

  respondersTo(sender: SegmentMachine, address: string): string[] {
    if (this.dropsProbes) return []
    const router = sender.isOnClientSwitch ? [routerMac] : []
    if (address === routerAddress) return router
    const others = this.neighboursOf(sender).filter(({ hasAddress }) => hasAddress)
    return [...others.map(({ mac }) => mac), ...(this.isRouterAddress ? router : [])]
  }
}
