import type { Clock } from '#mesh/base/clock.ts'
import { nodeId } from '#mesh/base/ids.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { managersOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { EventJournal, type ClusterEvent, type ManagerState } from './journal.ts'
import { PackedLog } from './packed-log.ts'

/** An event with the catalog index at which it was seen. The field names are saved to disk. */
export interface StoredEvent {
  readonly index: number
  readonly event: ClusterEvent
}

/** Persists events across restarts. A lost write only leaves a gap in the history. */
export interface EventStore {
  append(events: readonly StoredEvent[]): void
}

/** The sources that an `EventLog` watches, and the store that it appends to. */
export interface EventLogDeps {
  readonly node: Pick<MeshNode, 'role' | 'watchCatalog' | 'leader'>
  readonly view: () => ClusterView
  readonly watchView: (listener: () => void) => () => void
  readonly clock: Clock
  readonly store: EventStore
}

const maxEvents = 10_000
/**
 * Interval at which the state of the managers is polled, because the mesh has no notification for a
 * change of leader.
 */
const managerPollMs = 1_000
/**
 * Maximum number of blocks of events that are compressed at each poll. The events of a burst are
 * then evicted before they cost any time.
 */
const maxPackedBlocks = 4

/**
 * The most recent cluster events, addressed by sequence number. A reader holds only a number, so a
 * slow one uses no memory. It misses the events that are evicted before it reads them.
 */
export class EventLog implements Disposable {
  readonly #deps: EventLogDeps
  readonly #journal = new EventJournal()
  readonly #listeners = new Set<() => void>()
  readonly #cleanups: readonly (() => void)[]
  readonly #events = new PackedLog<ClusterEvent>(maxEvents)
  /** The catalog index up to which events have been recorded. */
  #index: number

  /** @param past - The events saved before the last restart. */
  constructor(past: readonly StoredEvent[], deps: EventLogDeps) {
    this.#deps = deps
    for (const { event } of past.slice(-maxEvents)) this.#events.push(event)
    this.#index = past.at(-1)?.index ?? 0
    const check = (): void => this.#checkManagers()
    this.#cleanups = [
      deps.node.watchCatalog((delta) => {
        const events = this.#journal.read(delta, deps.clock.nowMs())
        // After a restart the Raft log is replayed, and its events were already recorded.
        if (delta.index > this.#index) this.#add(events, delta.index)
      }),
      deps.watchView(check),
      deps.clock.every(managerPollMs, () => {
        check()
        this.#events.pack(maxPackedBlocks)
      }),
    ]
  }

  /** The sequence number that the next event will have. */
  get next(): number {
    return this.#events.next
  }

  /** The sequence number of the oldest retained event. */
  get first(): number {
    return this.#events.first
  }

  at(sequence: number): ClusterEvent | undefined {
    return this.#events.at(sequence)
  }

  /** Calls `listener` after new events were added. Returns a function that unsubscribes. */
  watch(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  get watcherCount(): number {
    return this.#listeners.size
  }

  [Symbol.dispose](): void {
    for (const cleanup of this.#cleanups) cleanup()
    this.#listeners.clear()
  }

  #checkManagers(): void {
    const { view, node, clock } = this.#deps
    const { leader } = node.leader()
    const { catalog, observed } = view()
    const managers = managersOf(catalog).map(({ id, name }): [string, ManagerState] => {
      const isReachable = observed.members.get(nodeId(id))?.state !== 'dead'
      return [id, { name, isLeader: id === leader, isReachable }]
    })
    this.#add(this.#journal.readManagers(new Map(managers), clock.nowMs()), this.#index)
  }

  /**
   * Records events in memory and on disk, and notifies the listeners. Workers record nothing,
   * because they see only a part of the catalog.
   */
  #add(events: readonly ClusterEvent[], index: number): void {
    this.#index = index
    if (events.length === 0 || this.#deps.node.role !== 'manager') return
    for (const event of events) this.#events.push(event)
    this.#deps.store.append(events.map((event) => ({ index, event })))
    for (const listener of this.#listeners) listener()
  }
}
