// Checks the host's network configuration when the kernel reports a change of it (rtnetlink(7)).

import type { Clock } from '#mesh/base/clock.ts'
import { findAttribute, openNetlink, type NetlinkMessage } from '../kernel/netlink.ts'

/**
 * A part of the host's network configuration that can be watched. `addresses` includes the links.
 * `routes` are those of IPv4, with their policy rules.
 */
export type HostTopic = 'addresses' | 'routes' | 'nftables'

/** Receives the events of the kernel. */
export interface HostListener {
  /**
   * Called for each event of the kernel.
   *
   * @param isChange - False for an event that needs no check, such as the renewal of an address.
   */
  onEvent(isChange: boolean): void
  /** Events were lost, and no more may follow. */
  onLost(): void
}

/** Starts a subscription. Returns null if events are not available. */
export type HostEvents = (listener: HostListener) => Disposable | null

/**
 * The netlink multicast groups (`RTNLGRP_*`) of each topic: the links and the addresses of both
 * families, or IPv4 routes and IPv4 rules.
 */
const routeGroups = { addresses: [1, 5, 9], routes: [7, 8], nftables: [] } as const
const NFNLGRP_NFTABLES = 7
const RTM_NEWLINK = 16
const RTM_NEWADDR = 20
const RTM_DELADDR = 21
const IFLA_WIRELESS = 11
const IFA_ADDRESS = 1
/** The sizes of `struct ifinfomsg` and `struct ifaddrmsg`. */
const linkHeaderBytes = 16
const addressHeaderBytes = 8
/**
 * The nftables events that cause no check: `NFT_MSG_NEWSETELEM`, `NFT_MSG_DELSETELEM` and
 * `NFT_MSG_NEWGEN`. Tools that ban addresses send many of them.
 */
const ignoredNftMessages = [12, 14, 15]
const maxKnownAddresses = 1024

/**
 * Returns a source of the kernel's events on `topics` in this network namespace. The events of
 * nftables need CAP_NET_ADMIN.
 */
export const hostEvents =
  (...topics: readonly HostTopic[]): HostEvents =>
  (listener) => {
    using sockets = new DisposableStack()
    const onLost = (): void => listener.onLost()
    const known = new Set<string>()
    const routing = openNetlink({
      protocol: 'route',
      groups: topics.flatMap((topic) => routeGroups[topic]),
      onMessage: (message) => listener.onEvent(isRoutingChange(message, known)),
      onLost,
    })
    if (sockets.use(routing) === null) return null
    if (!topics.includes('nftables')) return sockets.move()
    const nftables = openNetlink({
      protocol: 'netfilter',
      groups: [NFNLGRP_NFTABLES],
      onMessage: ({ type }) => listener.onEvent(!ignoredNftMessages.includes(type & 0xff)),
      onLost,
    })
    return sockets.use(nftables) && sockets.move()
  }

/**
 * Whether an rtnetlink message reports a real change. Wi-Fi reports each scan as a new link, and a
 * lease or a router advertisement each renewal as a new address.
 *
 * @param known - The addresses that were reported since the last removal of one. It is updated.
 */
function isRoutingChange({ type, payload }: NetlinkMessage, known: Set<string>): boolean {
  if (type === RTM_NEWLINK) {
    return findAttribute(payload.subarray(linkHeaderBytes), IFLA_WIRELESS) === null
  }
  if (type === RTM_DELADDR || known.size >= maxKnownAddresses) known.clear()
  if (type !== RTM_NEWADDR) return true
  const address = findAttribute(payload.subarray(addressHeaderBytes), IFA_ADDRESS)
  const key = `${payload.toString('hex', 0, addressHeaderBytes)} ${address?.toString('hex')}`
  const isNew = !known.has(key)
  known.add(key)
  return isNew
}

/**
 * Least delay from an event to its check. A program usually makes several changes in a row, and one
 * check should see them all.
 */
const settleMs = 100
/**
 * Interval of the check while no event arrives. It is the safety net for a change that the kernel
 * does not report.
 */
const resyncMs = 300_000
/** Beyond this many events between two checks, the rest is not read. */
const maxEvents = 4096

/**
 * Calls `check` soon after each change of the host, but at most once in `periodMs`. That bounds the cost
 * of a flood of events, and of the events that a check causes itself. While events are not available,
 * it checks once in every period.
 */
export class HostWatch implements Disposable {
  readonly #clock: Clock
  readonly #events: HostEvents
  readonly #periodMs: number
  readonly #check: () => void
  #subscription: Disposable | null = null
  #eventCount = 0
  #checkedAtMs: number
  #dueAtMs = Infinity
  #cancelTimer = (): void => {}
  #isClosed = false

  /**
   * Starts watching. The caller looks at the host after this call, which counts as the first check.
   */
  constructor(clock: Clock, events: HostEvents, periodMs: number, check: () => void) {
    this.#clock = clock
    this.#events = events
    this.#periodMs = periodMs
    this.#check = check
    this.#checkedAtMs = clock.monotonicMs()
    this.#listen()
  }

  /** Asks for a check, as an event does. Call it after a check that has left something to do. */
  request(): void {
    const earliestMs = this.#clock.monotonicMs() + settleMs
    this.#schedule(Math.max(earliestMs, this.#checkedAtMs + this.#periodMs))
  }

  [Symbol.dispose](): void {
    this.#isClosed = true
    this.#cancelTimer()
    this.#subscription?.[Symbol.dispose]()
  }

  #listen(): void {
    this.#eventCount = 0
    this.#subscription ??= this.#events({
      onEvent: (isChange) => {
        if (++this.#eventCount > maxEvents) this.#unsubscribe()
        else if (isChange) this.request()
      },
      onLost: () => this.#unsubscribe(),
    })
    this.#schedule(this.#checkedAtMs + (this.#subscription === null ? this.#periodMs : resyncMs))
  }

  /**
   * Stops reading events, and requests a check. That check covers all events until then, and a new
   * subscription precedes it.
   */
  #unsubscribe(): void {
    this.#subscription?.[Symbol.dispose]()
    this.#subscription = null
    this.request()
  }

  #schedule(atMs: number): void {
    if (this.#isClosed || atMs >= this.#dueAtMs) return
    this.#dueAtMs = atMs
    this.#cancelTimer()
    this.#cancelTimer = this.#clock.after(atMs - this.#clock.monotonicMs(), () => {
      this.#dueAtMs = Infinity
      this.#checkedAtMs = this.#clock.monotonicMs()
      this.#listen()
      this.#check()
    })
  }
}
