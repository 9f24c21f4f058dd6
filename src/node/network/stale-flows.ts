import type { Log } from '#mesh/base/log.ts'
import type { NetworkEndpoint } from '#wire/tables/network-table.ts'
import type { RunCommand } from './host-command.ts'
import { eligibleBackends, type VirtualIp } from './overlay-rules.ts'

/** The most conntrack deletions that may wait. Beyond this, flows are left to time out. */
const maxQueued = 4096
/** From this many deletions on, one listing first shows which of them would find a flow. */
const minListedSelectors = 3
/** A longer listing is not used. It may be incomplete, and parsing it would hold up the daemon. */
const maxListingLength = 1024 * 1024

/** The arguments of `conntrack -D` that select flows from a VIP to one backend, joined by spaces. */
type Selector = string

const selectorOf = (vip: string, backend: string): Selector =>
  `--orig-dst ${vip} --reply-src ${backend}`

/** The flows that can move to another backend without loss: UDP, and TCP that got no answer yet. */
const movableFlows = ['-p udp', '-p tcp --state SYN_SENT']

/**
 * Deletes the conntrack entries that lead from a VIP to a task that is gone. A UDP flow would
 * otherwise stay with that task for as long as the client sends. A TCP client gets a reset from
 * another task instead of a timeout. The established TCP connections of a silent or unreachable task
 * are kept.
 */
export class StaleFlows {
  readonly #run: RunCommand
  readonly #log: Log
  readonly #queue = new Set<Selector>()
  #live: ReadonlySet<Selector> = new Set()
  #silent: ReadonlySet<Selector> = new Set()
  #isDeleting = false

  constructor(run: RunCommand, log: Log) {
    this.#run = run
    this.#log = log
  }

  /**
   * Deletes the flows to the backends that have gone or become silent since the last call, in the
   * background. Call it after the rules for `vips` are in force.
   */
  update(vips: readonly VirtualIp[]): void {
    const liveBefore = this.#live
    const silentBefore = this.#silent
    const select = (backendsOf: (vip: VirtualIp) => readonly NetworkEndpoint[]): Set<Selector> =>
      new Set(
        vips.flatMap((vip) => backendsOf(vip).map((one) => selectorOf(vip.address, one.address))),
      )
    this.#live = select(({ backends }) => backends)
    this.#silent = select(silentBackends)
    const moving = [...this.#silent.difference(silentBefore)].flatMap((selector) =>
      movableFlows.map((flows) => `${selector} ${flows}`),
    )
    void this.#delete([...liveBefore.difference(this.#live), ...moving])
  }

  /** Deletes the UDP flows that went stale while no daemon ran or the rules were missing. */
  async sweep(vips: readonly VirtualIp[]): Promise<void> {
    const addresses = new Set(vips.map(({ address }) => address))
    for (const subnet of new Set(vips.map(({ network }) => network.subnet))) {
      const { output } = await this.#run('conntrack', ['-L', '-p', 'udp', '--orig-dst', subnet])
      const flows = parseFlows(output).filter(({ destination }) => addresses.has(destination))
      await this.#delete(flows.map(({ destination, replier }) => selectorOf(destination, replier)))
    }
  }

  async #delete(selectors: Iterable<Selector>): Promise<void> {
    for (const each of selectors) if (this.#queue.size < maxQueued) this.#queue.add(each)
    if (this.#isDeleting) return
    this.#isDeleting = true
    while (this.#queue.size > 0) {
      const batch = [...this.#queue]
      this.#queue.clear()
      for (const selector of await this.#withFlows(batch)) {
        if (this.#live.has(selector)) continue
        const { error } = await this.#run('conntrack', ['-D', ...selector.split(' ')])
        // conntrack also exits with 1 if nothing matched.
        if (error !== null && !error.includes(' 0 flow entries')) {
          this.#log.warn({ flows: selector, reason: error }, 'cannot delete the flows to a task')
        }
      }
    }
    this.#isDeleting = false
  }

  /** Leaves out selectors that match no flow, as most do when a stack is removed. */
  async #withFlows(selectors: readonly Selector[]): Promise<readonly Selector[]> {
    if (selectors.length < minListedSelectors) return selectors
    const { output, error } = await this.#run('conntrack', ['-L'])
    if (error !== null || output.length > maxListingLength) return selectors

    // Unlike `parseFlows`, this also finds the flows without ports.
    const flows = output.matchAll(/ dst=(\S+) .*?src=(\S+)/g)
    const tracked = new Set(Array.from(flows, ([, vip = '', from = '']) => selectorOf(vip, from)))
    return selectors.filter((selector) => tracked.has(selector.replace(/ -p .*/, '')))
  }
}

/**
 * Lists the backends whose flows should move: silent tasks, and unreachable tasks if a reachable
 * task can take their flows.
 */
function silentBackends(vip: VirtualIp): NetworkEndpoint[] {
  const hasReachable = eligibleBackends(vip).some(({ isUnreachable }) => isUnreachable !== true)
  return vip.backends.filter(
    ({ state, isUnreachable }) => state === 'silent' || (isUnreachable === true && hasReachable),
  )
}

/** A conntrack entry of TCP or UDP. */
export interface TrackedFlow {
  readonly client: string
  readonly clientPort: number
  /** The address that the client sent to. */
  readonly destination: string
  readonly port: number
  /** The destination after NAT. */
  readonly replier: string
}

/** Parses the output of `conntrack -L`. */
export function parseFlows(output: string): TrackedFlow[] {
  const entries = output.matchAll(/src=(\S+) dst=(\S+) sport=(\d+) dport=(\d+) .*?src=(\S+)/g)
  return Array.from(
    entries,
    ([, client = '', destination = '', clientPort, port, replier = '']) => ({
      client,
      clientPort: Number(clientPort),
      destination,
      port: Number(port),
      replier,
    }),
  )
}
