import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { TokenBucket } from '#mesh/base/rate-limit.ts'
import type { Revision } from '#mesh/base/revision.ts'
import type { DiscoveryRecord } from '#mesh/discovery/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { isPresent, presenceOf, type ObservedKey } from '#model/observed.ts'
import type { ClusterStore } from './cluster-store.ts'

export interface TaskConfirmationDeps {
  readonly node: Pick<MeshNode, 'self' | 'publish' | 'watchRecords'>
  readonly store: ClusterStore
  readonly clock: Clock
}

/** The key of the gossiped record in which a node publishes its own SWIM incarnation. */
const recordKey = 'node/incarnation'

/**
 * How long a node that answers again stays distrusted without a new incarnation record. After that,
 * it has no daemon, or its gossip is blocked.
 */
const confirmTimeoutMs = 10_000
/**
 * The rate limit on publishing this node's incarnation. Each refuted suspicion raises the
 * incarnation, and every node verifies each record.
 */
const announcements = { burst: 4, periodMs: 10_000 }

/**
 * Distrusts the task records of a node from when it is silent until it has confirmed them, because a
 * reboot may have ended the tasks.
 *
 * A node returns from the dead with a higher incarnation, and publishes that as a record. Its arrival
 * shows that gossip flows again, and its epoch which task records are from the running daemon. Older
 * ones stay unconfirmed until that daemon has inspected their containers and replaced them.
 */
export class TaskConfirmation implements Disposable {
  readonly #deps: TaskConfirmationDeps
  readonly #announced = new Map<NodeId, { readonly epoch: number; readonly incarnation: number }>()
  /** The distrusted nodes. Those that answer again have a function that cancels their timeout. */
  readonly #distrusted = new Map<NodeId, (() => void) | null>()
  readonly #unsubscribes: readonly (() => void)[]
  readonly #announcements = new TokenBucket(announcements.burst, 1000 / announcements.periodMs)
  #cancelAnnouncement: (() => void) | null = null
  #revision: Revision<ObservedKey> | undefined

  constructor(deps: TaskConfirmationDeps) {
    this.#deps = deps
    this.#unsubscribes = [
      deps.node.watchRecords((records) => this.#onRecords(records)),
      deps.store.onChange(() => this.#onChange()),
    ]
    this.#onChange()
  }

  [Symbol.dispose](): void {
    for (const unsubscribe of this.#unsubscribes) unsubscribe()
    for (const cancel of this.#distrusted.values()) cancel?.()
    this.#cancelAnnouncement?.()
  }

  #onRecords(records: readonly DiscoveryRecord[]): void {
    for (const { node, key, epoch, value } of records) {
      if (key !== recordKey || typeof value !== 'number' || node === this.#deps.node.self) continue
      this.#announced.set(node, { epoch, incarnation: value })
      this.#review(node)
    }
  }

  #onChange(): void {
    const { revision, members } = this.#deps.store.view.observed
    const keys = revision?.since(this.#revision)
    this.#revision = revision
    const nodes = keys?.flatMap(({ map, node }) =>
      map === 'members' || map === 'dataPath' ? node : [],
    )
    for (const node of nodes ?? members.keys()) {
      if (node === this.#deps.node.self) this.#announce()
      else this.#review(node)
    }
  }

  #announce(): void {
    const { node, store, clock } = this.#deps
    const incarnation = store.view.observed.members.get(node.self)?.incarnation
    if (incarnation === undefined) return
    if (this.#announced.get(node.self)?.incarnation === incarnation) return
    if (!this.#announcements.take(clock.monotonicMs())) {
      this.#cancelAnnouncement ??= clock.after(announcements.periodMs, () => {
        this.#cancelAnnouncement = null
        this.#announce()
      })
      return
    }
    this.#announced.set(node.self, { epoch: 0, incarnation })
    node.publish(recordKey, incarnation)
  }

  #review(node: NodeId): void {
    const { store, clock } = this.#deps
    const { observed } = store.view
    const isAlive = isPresent(presenceOf(observed, node))
    const cancel = this.#distrusted.get(node)
    if (!isAlive && observed.dataPath.get(node) === false) {
      cancel?.()
      this.#distrusted.set(node, null)
      return store.confirmTasksFrom(node, Infinity)
    }
    if (cancel === undefined) return
    const announced = this.#announced.get(node)?.incarnation ?? -1
    if (isAlive && announced >= (observed.members.get(node)?.incarnation ?? 0)) this.#trust(node)
    else if (cancel === null) {
      this.#distrusted.set(
        node,
        clock.after(confirmTimeoutMs, () => this.#trust(node)),
      )
    }
  }

  #trust(node: NodeId): void {
    this.#distrusted.get(node)?.()
    this.#distrusted.delete(node)
    this.#deps.store.confirmTasksFrom(node, this.#announced.get(node)?.epoch ?? 0)
  }
}
