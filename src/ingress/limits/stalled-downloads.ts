import type { NodeId } from '#mesh/base/ids.ts'
import type { TcpMemory } from '#platform/io/tcp-memory.ts'
import { exceedsShare } from './capacity.ts'
import type { NodeLoad } from './node-load.ts'
import type { Permit } from './permit.ts'
import { countTables, totalCells } from './shared-counts.ts'

/** A response, WebSocket or TCP connection whose data waits for its client. */
export interface WaitingDownload {
  /**
   * The download's permit, which names the client and identifies the download from one check to the
   * next.
   */
  readonly permit: Permit
  /** Grows as the client takes data. */
  readonly ackedBytes: number
  /** The node of its task, which holds most of its memory. Null if it has no task. */
  readonly node: NodeId | null
  /** Resets it towards the client and towards the task. */
  readonly reset: () => void
}

/** What `StalledDownloads` needs from its worker. */
export interface StalledDownloadsDeps {
  /**
   * Reads the kernel's use of TCP memory. Returns null if it is unknown, or if the worker has no
   * connection.
   */
  readMemory(): TcpMemory | null
  /**
   * Returns the downloads whose data waits for the client. It costs a system call for each
   * connection.
   */
  listWaiting(): WaitingDownload[]
  /** Tells the nodes that have streams to this one that its memory is short. */
  notifyPeers(): void
}

interface Stall extends WaitingDownload {
  /** The checks since the download last made progress. `ackedBytes` is its value at that time. */
  readonly checks: number
}

/**
 * Shares of the kernel's limit on TCP memory. Above `onset`, as many downloads are ended as should
 * bring the use down to `goal`.
 */
const memoryShares = { onset: 3 / 4, goal: 1 / 2 } as const
/** A low estimate of what a stalled download holds in the sockets of the ingress and of its task. */
const bytesPerStall = 2 * 1024 * 1024
/**
 * The least that a client must take for it to count as progress. Otherwise it could keep the memory
 * by reading single bytes.
 */
const minProgressBytes = 64 * 1024
/**
 * The checks without progress after which a download may be ended. A stall counts from its first
 * check on, so all threads know of it before any acts.
 */
const checksToEnd = 2
/**
 * The number of stalls from which they can be the cause of a shortage. With fewer, a source keeps
 * its only stalled download, and is not throttled.
 */
const manyStalls = 16
/**
 * For how many checks progress is still followed after a node's pressure, because a peer's notices
 * are not in step with the checks.
 */
const followChecks = 3

/**
 * Ends stalled downloads while the kernel's TCP memory is short on this node, or on the node of their
 * task: the oldest of the heaviest source first. Without pressure, it does not look at any download.
 */
export class StalledDownloads {
  readonly #load: NodeLoad
  readonly #deps: StalledDownloadsDeps
  #stalls = new Map<Permit, Stall>()
  /** The sources that this thread has added to the shared counts, once for each stall. */
  #countedKeys: number[] = []
  /** The number of the check for which each node last had pressure. `null` is this node. */
  readonly #pressureAt = new Map<NodeId | null, number>()
  #checkNumber = 0
  #heaviest = 0

  constructor(load: NodeLoad, deps: StalledDownloadsDeps) {
    this.#load = load
    this.#deps = deps
  }

  /** Notes that a peer is short of memory. That concerns only the downloads from its own tasks. */
  onPeerPressure(node: NodeId): void {
    this.#pressureAt.set(node, this.#checkNumber + 1)
  }

  /**
   * Looks for a shortage of TCP memory, and ends stalled downloads if there is one. Call this once
   * a second.
   */
  check(): void {
    this.#checkNumber += 1
    const { usedBytes = 0, pressureBytes = 0 } = this.#deps.readMemory() ?? {}
    if (usedBytes > memoryShares.onset * pressureBytes) {
      this.#pressureAt.set(null, this.#checkNumber)
      this.#deps.notifyPeers()
    }
    if (this.#pressureAt.size === 0) return
    for (const [node, at] of this.#pressureAt) {
      if (this.#checkNumber - at >= followChecks) this.#pressureAt.delete(node)
    }
    this.#follow()
    this.#publish()
    // A peer's figures are unknown. They are taken to be those of this node at the onset.
    const shortBytes = Math.max(usedBytes, memoryShares.onset * pressureBytes)
    this.#end(Math.max(1, (shortBytes - memoryShares.goal * pressureBytes) / bytesPerStall))
  }

  /** Compares each waiting download that a node with pressure is part of with the last check. */
  #follow(): void {
    const earlier = this.#stalls
    this.#stalls = new Map()
    if (this.#pressureAt.size === 0) return
    for (const download of this.#deps.listWaiting()) {
      if (!this.#pressureAt.has(null) && !this.#pressureAt.has(download.node)) continue
      const { ackedBytes = -Infinity, checks = 0 } = earlier.get(download.permit) ?? {}
      const hasProgressed = Math.abs(download.ackedBytes - ackedBytes) >= minProgressBytes
      const state = hasProgressed ? { checks: 0 } : { ackedBytes, checks: checks + 1 }
      this.#stalls.set(download.permit, { ...download, ...state })
    }
  }

  /** Counts the stalls against their sources, for all threads. */
  #publish(): void {
    const { counts } = this.#load
    const stalled = [...this.#stalls.values()].filter(({ checks }) => checks > 0)
    const keys = stalled.flatMap(({ permit }) => (permit.isProxy ? [] : permit.sourceKey))
    for (const key of keys) counts.add(countTables.stalls, key, 1)
    for (const key of this.#countedKeys) counts.add(countTables.stalls, key, -1)
    this.#countedKeys = keys
    // It falls by halves, so that light sources are spared until the freed memory shows.
    const floor = this.#pressureAt.size === 0 ? 0 : this.#heaviest >> 1
    this.#heaviest = stalled.reduce((max, { permit }) => Math.max(max, this.#heldBy(permit)), floor)
    counts.setOwnTotal(totalCells.stalls, stalled.length)
    counts.setOwnTotal(totalCells.heaviestStalls, this.#heaviest)
  }

  /** Ends this thread's part of `count` downloads. */
  #end(count: number): void {
    const { counts } = this.#load
    const total = counts.total(totalCells.stalls)
    const heaviest = counts.max(totalCells.heaviestStalls)

    const hasPressure = (node: NodeId | null): boolean =>
      this.#pressureAt.get(node) === this.#checkNumber
    const candidates = [...this.#stalls.values()]
      .filter(
        ({ checks, node }) => checks >= checksToEnd && (hasPressure(null) || hasPressure(node)),
      )
      .map((stall) => ({ ...stall, held: this.#heldBy(stall.permit) }))
      .filter(({ held }) => held > 1 || total >= manyStalls)
      // These are the sources with at least half as many as the heaviest.
      .filter(({ held }) => exceedsShare(held, heaviest, 0.7))
      .toSorted(
        (a, b) => b.held - a.held || b.checks - a.checks || a.permit.serial - b.permit.serial,
      )

    const ownCount = Math.ceil((count * candidates.length) / Math.max(1, total))
    for (const { permit, held, reset } of candidates.slice(0, ownCount)) {
      this.#load.recordRefusal('tcp-memory', permit.address)
      if (held >= manyStalls) this.#load.throttle(permit)
      reset()
    }
  }

  /**
   * Returns how many stalled downloads a permit's source has. A trusted proxy carries many clients,
   * so each of its downloads counts alone.
   */
  #heldBy({ sourceKey, isProxy }: Permit): number {
    return isProxy ? 1 : this.#load.counts.count(countTables.stalls, sourceKey)
  }
}
