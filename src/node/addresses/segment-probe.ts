import type { Clock } from '#mesh/base/clock.ts'
import type { AddressHost, ResponseListener, SegmentSocket } from './address-host.ts'
import type { SegmentLink } from './placement.ts'

/**
 * The number of probes in a round. An outage of the holder that is shorter than a round moves
 * nothing.
 */
const steps = 3
const stepMs = 300
const maxResponders = 16
/**
 * The period of the probes that watch the holder. It equals that of the daemon's other timers, so
 * that the probe needs no wake-up of its own.
 */
const watchPeriodMs = 1000
/**
 * The delay of the second announcement after a neighbour's request, by which any other machine has
 * responded. It also bounds the rate of announcements.
 */
const lateResponseMs = 50

/** One round of probes. */
export interface ProbeRound {
  /** The MAC addresses that have responded so far. */
  readonly responders: ReadonlySet<string>
  /** Whether the round has ended. `unsent`: a probe could not be sent, so silence means nothing. */
  readonly state: 'running' | 'done' | 'unsent'
}

export interface SegmentProbeDeps {
  readonly host: Pick<AddressHost, 'open' | 'watchRequests'>
  readonly clock: Clock
  /** Called when a round has a new responder, or has ended. */
  readonly onChange: () => void
  /** Called for each response or announcement for the address, also outside of rounds. */
  readonly onResponse?: ResponseListener
}

/**
 * Finds the machines on the segment that respond for one address, and announces the address there. Each
 * step has a timer of its own, so a pause of this process cannot hide a response.
 */
export class SegmentProbe implements Disposable {
  readonly #address: string
  readonly #deps: SegmentProbeDeps
  #opened: { readonly key: string; readonly socket: SegmentSocket } | null = null
  #round: { readonly responders: Set<string>; state: ProbeRound['state'] } | null = null
  #cancelStep = (): void => {}
  #watch: { macs: readonly string[]; isPending: boolean; readonly cancel: () => void } | null = null
  #defence: { readonly link: number; readonly scope: DisposableStack } | null = null

  constructor(address: string, deps: SegmentProbeDeps) {
    this.#address = address
    this.#deps = deps
  }

  /** The latest round, until `clear`. */
  get round(): ProbeRound | null {
    return this.#round
  }

  /**
   * Starts a round of probes for the address.
   *
   * @param isBrief - It sends one probe in place of three.
   * @throws KernelError if the socket cannot be opened.
   */
  start(link: SegmentLink, isBrief = false): void {
    this.clear()
    this.#run(this.open(link), isBrief)
  }

  #run(socket: SegmentSocket, isBrief: boolean): void {
    const round = { responders: new Set<string>(), state: 'running' as ProbeRound['state'] }
    this.#round = round
    let isSent = true
    const step = (at: number): void => {
      if (at === steps) {
        round.state = isSent && socket.isOpen ? 'done' : 'unsent'
        return this.#deps.onChange()
      }
      isSent = socket.probe() && isSent
      const count = isBrief ? steps : 1
      this.#cancelStep = this.#deps.clock.after(count * stepMs, () => step(at + count))
    }
    step(0)
  }

  /**
   * Sends one probe a second on the open socket, until it is called with null. A probe without a response
   * from `macs` starts a round. The holder's kernel responds, so a busy or absent daemon there changes nothing.
   */
  watch(macs: readonly string[] | null): void {
    if (macs === null) {
      this.#watch?.cancel()
      return void (this.#watch = null)
    }
    const tick = (): void => {
      if (this.#watch === null || this.#opened === null || this.#round !== null) return
      const { socket } = this.#opened
      if (this.#watch.isPending) this.#run(socket, false)
      this.#watch.isPending = this.#round === null && socket.probe()
    }
    this.#watch ??= { macs, isPending: false, cancel: this.#deps.clock.every(watchPeriodMs, tick) }
    this.#watch.macs = macs
  }

  /** Ends and forgets the round. */
  clear(): void {
    this.#cancelStep()
    this.#round = null
  }

  /**
   * Sends one announcement of the address.
   *
   * @throws KernelError if the socket cannot be opened.
   */
  announce(link: SegmentLink): void {
    this.open(link).announce()
  }

  /**
   * Follows each neighbour's request for the address with announcements, until it is called with null. The
   * kernel of a previous holder responds too, and the neighbour may keep that response.
   *
   * @throws KernelError if the socket cannot be opened.
   */
  defend(link: SegmentLink | null): void {
    if (link?.index === this.#defence?.link) return
    this.#defence?.scope.dispose()
    this.#defence = null
    if (link === null) return
    const announce = (): void => void this.#opened?.socket.announce()
    let cancelRepeat: (() => void) | null = null
    const onRequest = (): void => {
      if (cancelRepeat !== null) return
      announce()
      cancelRepeat = this.#deps.clock.after(lateResponseMs, () => {
        cancelRepeat = null
        announce()
      })
    }
    const scope = new DisposableStack()
    scope.use(this.#deps.host.watchRequests(link, this.#address, onRequest))
    scope.defer(() => cancelRepeat?.())
    this.#defence = { link: link.index, scope }
  }

  [Symbol.dispose](): void {
    this.clear()
    this.defend(null)
    this.watch(null)
    this.#opened?.socket[Symbol.dispose]()
    this.#opened = null
  }

  /**
   * Opens the socket, unless it is open on this interface.
   *
   * @throws KernelError
   */
  open(link: SegmentLink): SegmentSocket {
    const key = `${link.index} ${link.mac} ${link.address}`
    if (this.#opened?.key === key && this.#opened.socket.isOpen) return this.#opened.socket
    this.#opened?.socket[Symbol.dispose]()
    const socket = this.#deps.host.open(link, this.#address, (mac, isAnnouncement) => {
      this.#deps.onResponse?.(mac, isAnnouncement)
      this.#onResponse(mac)
    })
    this.#opened = { key, socket }
    return socket
  }

  #onResponse(mac: string): void {
    if (this.#watch?.macs.includes(mac)) this.#watch.isPending = false
    if (this.#round?.state !== 'running') return
    const { responders } = this.#round
    if (responders.has(mac) || responders.size === maxResponders) return
    responders.add(mac)
    this.#deps.onChange()
  }
}
