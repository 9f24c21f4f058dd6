import type { Clock } from '../../mesh/base/clock.ts'
import type { Log } from '../../mesh/base/log.ts'
import type { PlaceState } from '../wire/ingress-message.ts'
import { explained, shortages, type Shortage } from './loop/shortage.ts'
import { placeKey, portName, type Place, type PlaceChange } from './place.ts'
import { Reminder } from './reminder.ts'

/** Tries to listen for a moment, alone, and tells in a later turn; the returned function gives it up. */
export type TryPlace = (place: Place, outcome: TryOutcome) => () => void

export interface TryOutcome {
  readonly onFree: () => void
  readonly onTaken: (code: string) => void
}

export interface PortKeeperOptions {
  readonly tryPlace: TryPlace
  readonly clock: Clock
  readonly log: Log
  /** Whether a node must have this address; others may be of one node alone, or come and go. */
  isOwn(host: string): boolean
  /** The places that are ours to listen in have changed. */
  onChanged(change: PlaceChange): void
  /** The ports that somebody else holds, here or there, have changed. */
  onConflicts(ports: readonly string[]): void
}

const retryMs = 250
/** Between two rounds this thread hears signals, and its daemon. */
const probesAtOnce = 32

/**
 * Finds out whether a place is free before the workers share it: with SO_REUSEPORT alone, another
 * program of the same user, another meshd too, would silently get a part of the connections.
 */
export class PortKeeper {
  readonly #options: PortKeeperOptions
  #wanted: ReadonlyMap<string, Place> = new Map()
  readonly #free = new Map<string, Place>()
  readonly #conflicts = new Map<string, Place>()
  /** At addresses that this node does not have, now. */
  readonly #absent = new Map<string, Place>()
  readonly #probes = new Map<string, () => void>()
  /** For their probe. */
  readonly #waiting = new Map<string, Place>()
  #hasOtherConflicts = false
  readonly #reminder: Reminder
  readonly #endRetries: () => void

  constructor(options: PortKeeperOptions) {
    this.#options = options
    this.#reminder = new Reminder(options.clock)
    this.#endRetries = options.clock.every(retryMs, () => this.#retry())
  }

  /** By name, a port once however many of its places are taken. */
  get conflicts(): readonly string[] {
    const places = [...this.#conflicts.values()].sort((left, right) => left.port - right.port)
    return [...new Set(places.map(portName))]
  }

  /** All that are wanted, and how it stands with each. */
  get states(): readonly PlaceState[] {
    return [...this.#wanted].map(([key, place]) => ({ ...place, state: this.#stateOf(key) }))
  }

  setWanted(places: readonly Place[]): void {
    this.#wanted = new Map(places.map((place) => [placeKey(place), place]))
    const isUnwanted = (key: string): boolean => !this.#wanted.has(key)
    this.#close(deleteWhere(this.#free, isUnwanted))
    deleteWhere(this.#absent, isUnwanted)
    deleteWhere(this.#waiting, isUnwanted)
    if (deleteWhere(this.#conflicts, isUnwanted).length > 0) this.#hasOtherConflicts = true
    this.#probeWhere((key) => !this.#isKnown(key))
  }

  /** A worker could not listen after all: somebody was quicker. */
  lost(place: Place, code: string): void {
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

  #stateOf(key: string): PlaceState['state'] {
    if (this.#free.has(key)) return 'bound'
    if (this.#conflicts.has(key)) return 'taken'
    return this.#absent.has(key) ? 'absent' : 'opening'
  }

  #isKnown(key: string): boolean {
    return this.#free.has(key) || this.#conflicts.has(key) || this.#absent.has(key)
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

  #probe(key: string, place: Place): void {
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

  #isFree(key: string, place: Place): void {
    this.#absent.delete(key)
    this.#free.set(key, place)
    this.#options.onChanged({ closed: [], opened: [place] })
    if (!this.#conflicts.delete(key)) return
    this.#options.log.info(factsOf(place), 'port is free again')
    this.#hasOtherConflicts = true
  }

  #taken(key: string, place: Place, code: string): void {
    if (code === 'EADDRNOTAVAIL' && !this.#options.isOwn(place.host)) {
      this.#absent.set(key, place)
      if (this.#conflicts.delete(key)) this.#hasOtherConflicts = true
      return
    }
    this.#absent.delete(key)
    // Of a listener it says that there is no such address.
    const shortage = code === 'EADDRNOTAVAIL' ? undefined : shortages[code]
    if (shortage !== undefined) return this.#postponed(place, shortage)
    if (this.#conflicts.has(key)) return
    this.#conflicts.set(key, place)
    const facts = { ...factsOf(place), code }
    this.#options.log.warn(facts, 'cannot listen on port; trying again and again')
    this.#hasOtherConflicts = true
  }

  /** Nobody else has it: it is opened as soon as there is something to open it with. */
  #postponed(place: Place, shortage: Shortage): void {
    if (!this.#reminder.shouldSay(shortage)) return
    const facts = { ...factsOf(place), ...explained[shortage] }
    this.#options.log.warn(facts, 'cannot listen on port yet')
  }

  #close(closed: readonly Place[]): void {
    if (closed.length > 0) this.#options.onChanged({ closed, opened: [] })
  }
}

const factsOf = (place: Place) => ({ port: portName(place), address: place.host })

/** Those that went. */
function deleteWhere(places: Map<string, Place>, isUnwanted: (key: string) => boolean): Place[] {
  const unwanted = [...places].filter(([key]) => isUnwanted(key))
  for (const [key] of unwanted) places.delete(key)
  return unwanted.map(([, place]) => place)
}
