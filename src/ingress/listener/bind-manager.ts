import type { Clock } from '../../../mesh/base/clock.ts'
import type { Log, LogFields } from '../../../mesh/base/log.ts'
import { LogThrottle } from '../../../mesh/base/rate-limit.ts'
import { exhaustionByErrno } from '../../io/resource-exhaustion.ts'
import type { ListenerConfig } from '../../routing/route-table.ts'
import type { BindState } from '../../wire/ingress-message.ts'
import {
  placeKey,
  portName,
  type BindAddress,
  type BindChange,
  type PortKey,
} from './bind-address.ts'
import { explainBindError } from './bind-error.ts'

/** Tries to listen for a moment, alone, and tells in a later turn; the returned function gives it up. */
export type BindProbe = (place: BindAddress, outcome: BindProbeResult) => () => void

export interface BindProbeResult {
  readonly onFree: () => void
  readonly onTaken: (code: string) => void
}

export interface BindManagerOptions {
  readonly tryPlace: BindProbe
  readonly clock: Clock
  readonly log: Log
  /** Whether a node must have this address; others may be of one node alone, or come and go. */
  isOwn(host: string): boolean
  /** The name of the service that publishes a port, for the log. */
  serviceOf(port: PortKey): string | undefined
  /** The places that are ours to listen in have changed. */
  onChanged(change: BindChange): void
  /** The ports that cannot be opened, or the reason for one of them, have changed. */
  onConflicts(ports: readonly string[]): void
}

const retryMs = 250
/** Between two rounds this thread hears signals, and its daemon. */
const probesAtOnce = 32

/**
 * Finds out whether a place is free before the workers share it: with SO_REUSEPORT alone, another
 * program of the same user, another meshd too, would silently get a part of the connections.
 */
export class BindManager {
  readonly #options: BindManagerOptions
  #wanted: ReadonlyMap<string, BindAddress> = new Map()
  readonly #free = new Map<string, BindAddress>()
  /** Places whose last probe failed, with the errno name. */
  readonly #failed = new Map<string, BindAddress & { readonly code: string }>()
  /** Listeners that are not tried at all, by port name. */
  #invalid: ReadonlyMap<string, ListenerConfig> = new Map()
  /** At addresses that this node does not have, now. */
  readonly #absent = new Map<string, BindAddress>()
  readonly #probes = new Map<string, () => void>()
  /** For their probe. */
  readonly #waiting = new Map<string, BindAddress>()
  #hasOtherConflicts = false
  readonly #reminder: LogThrottle
  readonly #endRetries: () => void

  constructor(options: BindManagerOptions) {
    this.#options = options
    this.#reminder = new LogThrottle(options.clock)
    this.#endRetries = options.clock.every(retryMs, () => this.#retry())
  }

  /** Names of the ports that are invalid, or that cannot be bound on at least one address. */
  get conflicts(): readonly string[] {
    const failed = [...this.#failed.values()].filter(({ code }) => !isShortage(code))
    const ports: PortKey[] = [...failed, ...this.#invalid.values()]
    return [...new Set(ports.sort((left, right) => left.port - right.port).map(portName))]
  }

  /** All that are wanted, and how it stands with each. */
  get states(): readonly BindState[] {
    const wanted = [...this.#wanted].map(([key, place]) => ({ ...place, ...this.#stateOf(key) }))
    const invalid = [...this.#invalid.values()].map(
      ({ protocol, port, error = '' }) =>
        ({ protocol, host: '', port, state: 'invalid', error }) as const,
    )
    return [...wanted, ...invalid]
  }

  /** @param invalid - Listeners with an `error`: they have no places, and are only reported. */
  setWanted(places: readonly BindAddress[], invalid: readonly ListenerConfig[]): void {
    this.#setInvalid(invalid)
    this.#wanted = new Map(places.map((place) => [placeKey(place), place]))
    const isUnwanted = (key: string): boolean => !this.#wanted.has(key)
    this.#close(deleteWhere(this.#free, isUnwanted))
    deleteWhere(this.#absent, isUnwanted)
    deleteWhere(this.#waiting, isUnwanted)
    if (deleteWhere(this.#failed, isUnwanted).length > 0) this.#hasOtherConflicts = true
    this.#probeWhere((key) => !this.#isKnown(key))
  }

  /** A worker could not listen after all: somebody was quicker. */
  lost(place: BindAddress, code: string): void {
    const key = placeKey(place)
    if (!this.#free.delete(key)) return
    this.#close([place])
    this.#taken(key, place, code)
    this.#proceed()
  }

  stop(): void {
    this.#endRetries()
    for (const giveUp of this.#probes.values()) giveUp()
    this.#probes.clear()
    this.#waiting.clear()
  }

  #setInvalid(listeners: readonly ListenerConfig[]): void {
    const before = this.#invalid
    this.#invalid = new Map(listeners.map((listener) => [portName(listener), listener]))
    if (this.#invalid.size !== before.size) this.#hasOtherConflicts = true
    for (const [port, { serviceName: service, error: reason }] of this.#invalid) {
      if (before.get(port)?.error === reason) continue
      this.#hasOtherConflicts = true
      this.#options.log.error({ service, port, reason }, 'published port stays closed')
    }
  }

  #stateOf(key: string): Pick<BindState, 'state' | 'error'> {
    if (this.#free.has(key)) return { state: 'bound' }
    const code = this.#failed.get(key)?.code
    if (code === undefined) return { state: this.#absent.has(key) ? 'absent' : 'opening' }
    return code === 'EADDRINUSE' ? { state: 'taken' } : { state: 'failed', error: code }
  }

  #isKnown(key: string): boolean {
    return this.#free.has(key) || this.#failed.has(key) || this.#absent.has(key)
  }

  #retry(): void {
    if (this.#probes.size === 0) this.#probeWhere((key) => !this.#free.has(key))
  }

  #probeWhere(isDue: (key: string) => boolean): void {
    for (const [key, place] of this.#wanted) {
      if (isDue(key) && !this.#probes.has(key)) this.#waiting.set(key, place)
    }
    this.#proceed()
  }

  /** Once a round of probes is over: the next one, or what all of them have found. */
  #proceed(): void {
    if (this.#probes.size > 0) return
    for (const [key, place] of this.#waiting) {
      if (this.#probes.size === probesAtOnce) break
      this.#waiting.delete(key)
      this.#probe(key, place)
    }
    if (this.#probes.size > 0 || !this.#hasOtherConflicts) return
    this.#hasOtherConflicts = false
    this.#options.onConflicts(this.conflicts)
  }

  #probe(key: string, place: BindAddress): void {
    const answered = (note: () => void): void => {
      if (this.#probes.delete(key) && this.#wanted.has(key)) note()
      this.#proceed()
    }
    const giveUp = this.#options.tryPlace(place, {
      onFree: () => answered(() => this.#isFree(key, place)),
      onTaken: (code) => answered(() => this.#taken(key, place, code)),
    })
    this.#probes.set(key, giveUp)
  }

  #isFree(key: string, place: BindAddress): void {
    this.#absent.delete(key)
    this.#free.set(key, place)
    this.#options.onChanged({ closed: [], opened: [place] })
    const code = this.#failed.get(key)?.code
    this.#failed.delete(key)
    if (code === undefined || isShortage(code)) return
    this.#options.log.info(this.#factsOf(place), 'port is free again')
    this.#hasOtherConflicts = true
  }

  #taken(key: string, place: BindAddress, code: string): void {
    if (code === 'EADDRNOTAVAIL' && !this.#options.isOwn(place.host)) {
      this.#absent.set(key, place)
      if (this.#failed.delete(key)) this.#hasOtherConflicts = true
      return
    }
    this.#absent.delete(key)
    const before = this.#failed.get(key)?.code
    if (before === code) return
    this.#failed.set(key, { ...place, code })
    const wasConflict = before !== undefined && !isShortage(before)
    if (wasConflict || !isShortage(code)) this.#hasOtherConflicts = true
    // A shortage hits all ports at once.
    if (isShortage(code) && !this.#reminder.shouldLog(code)) return
    const { reason, remedy } = explainBindError(code, place)
    const facts = { ...this.#factsOf(place), code, reason, try: remedy }
    this.#options.log.warn(facts, 'cannot listen on port; retrying')
  }

  #factsOf(place: BindAddress): LogFields {
    const service = this.#options.serviceOf(place)
    return { ...(service !== undefined && { service }), port: portName(place), address: place.host }
  }

  #close(closed: readonly BindAddress[]): void {
    if (closed.length > 0) this.#options.onChanged({ closed, opened: [] })
  }
}

/** A shortage passes by itself and is no conflict. For bind(2), `EADDRNOTAVAIL` is not a shortage. */
const isShortage = (code: string): boolean => code !== 'EADDRNOTAVAIL' && code in exhaustionByErrno

/** Those that went. */
function deleteWhere<P extends BindAddress>(
  places: Map<string, P>,
  isUnwanted: (key: string) => boolean,
): BindAddress[] {
  const unwanted = [...places].filter(([key]) => isUnwanted(key))
  for (const [key] of unwanted) places.delete(key)
  return unwanted.map(([, place]) => place)
}
