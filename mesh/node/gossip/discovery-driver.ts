import { backoffMs } from '../../base/backoff.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Json } from '../../base/json.ts'
import { errorMessage, MeshError, printable } from '../../base/mesh-error.ts'
import { Poller } from '../../base/poller.ts'
import { LogThrottle } from '../../base/rate-limit.ts'
import { discoveryDefaults, type DiscoveryOptions } from '../../discovery/limits.ts'
import { groupOf, RecordSet, writerGroups, type SyncScope } from '../../discovery/record-set.ts'
import type {
  Digest,
  DiscoveryRecord,
  PublishRefusal,
  RecordKey,
  VersionRange,
} from '../../discovery/types.ts'
import { signatureBytes } from '../../identity/keys.ts'
import type { ClusterTransport } from '../../transport/transport.ts'
import {
  decodePublishedRecords,
  decodeSyncRequest,
  decodeSyncResponse,
  differencesCodec,
  encodePublishedRecords,
  encodeSyncRequest,
  encodeSyncResponse,
  maxPublishedRecordsBytes,
  recordsProtocol,
  recordsTopic,
  recordSumsProtocol,
  summaryCodec,
} from '../../wire/discovery-message.ts'
import { isRefused } from '../../wire/frames.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'
import { Watchers } from '../watchers.ts'
import { maxClockAheadMs } from './membership-driver.ts'
import type { RecordSigner } from './record-signer.ts'

export interface DiscoveryDriverDeps extends Pick<MeshNodeDeps, 'clock' | 'random' | 'log'> {
  readonly transport: ClusterTransport
  /**
   * Whether a node is a member of the cluster. Only the records of members are kept. It is checked
   * every 10 s, which drops a removed node's records.
   */
  readonly isMember: (node: NodeId) => boolean
  readonly signer: RecordSigner
}

/** This node as a writer of records. */
export interface DiscoveryDriverOptions {
  readonly self: NodeId
  /** The wall-clock time at which this process started, in milliseconds. */
  readonly epoch: number
  /** Overrides of `discoveryDefaults`. */
  readonly discovery?: Partial<DiscoveryOptions>
}

const batchMs = 50
const tickMs = 1000
const syncPeriodMs = 10_000
const syncTimeoutMs = 5000
/** The delay between noticing a gap and repairing it. A reordered broadcast arrives meanwhile. */
const initialRepairMs = 300
/**
 * Upper bound of the back-off between repairs of a gap. It is reached when no connected peer has
 * the missing records.
 */
const maxRepairMs = 10_000
/** The time that gossipsub needs to graft a new peer. Its heartbeat is one second. */
const meshJoinMs = 2000
const epochMarginMs = 24 * 3600 * 1000
const maxDetailLength = 256
const maxSyncs = 8
const maxRounds = 64
const maxResponseBytes = 512 * 1024
/** Limits each exchange to a few groups, so that messages stay small in a large cluster. */
const groupsPerRequest = 8
/**
 * Delays after a writer's last broadcast at which it repeats its high-water mark. The loss of a
 * last broadcast would otherwise leave no visible gap.
 */
const markDelaysMs = [400, 1200]
/**
 * Largest cluster in which the high-water mark is repeated twice and not once. With more nodes,
 * gossipsub delivers each broadcast on several paths, and every node pays for each mark.
 */
const maxWritersForTwoMarks = 9

/**
 * Runs a `RecordSet` on the transport. It broadcasts this node's changes with a signature, merges
 * those of other nodes, and repairs losses by anti-entropy with connected peers.
 */
export class DiscoveryDriver<Key extends string = RecordKey> {
  readonly #records: RecordSet
  readonly #deps: DiscoveryDriverDeps
  readonly #self: NodeId
  readonly #watchers = new Watchers<DiscoveryRecord>()
  readonly #syncing = new Set<NodeId>()
  /**
   * Peers that wait for a free sync slot. None is skipped, because a worker may be the only source
   * of its records.
   */
  readonly #waiting = new Set<NodeId>()
  /** The peers that have raised this node's epoch. */
  readonly #bumpedBy = new Set<NodeId>()
  readonly #expiry: Poller
  readonly #dropLog: LogThrottle
  readonly #cancels: (() => void)[]
  /** The epoch and version up to which this node's records have been broadcast. */
  #published = { epoch: 0, through: 0 }
  #isBatchDue = false
  #isRepairDue = false
  /** Consecutive syncs after which a gap remained. */
  #failedRepairs = 0
  #cancelMarks: (() => void)[] = []
  #isStopped = false

  constructor(deps: DiscoveryDriverDeps, { self, epoch, discovery }: DiscoveryDriverOptions) {
    const { transport, clock, log, isMember } = deps
    this.#deps = { ...deps, log: log.child('discovery') }
    this.#self = self
    this.#dropLog = new LogThrottle(clock)
    const options = { ...discoveryDefaults, ...discovery }
    this.#records = new RecordSet({ self, epoch, options, isMember })

    transport.onPublished(recordsTopic, (bytes) => this.#onBroadcast(bytes))
    transport.onRequest(recordSumsProtocol, (from, frame) => this.#handleSummary(from, frame))
    transport.onRequest(recordsProtocol, (from, frame) => this.#handleSync(from, frame))
    transport.onConnection((node, event) => {
      if (event === 'up') this.#onPeerUp(node)
    })

    const check = (): boolean => {
      this.#watchers.emit(this.#records.tick(clock.monotonicMs()))
      return this.#records.isExpiring
    }
    this.#expiry = new Poller(clock, { periodMs: tickMs, idlePeriodMs: syncPeriodMs, check })
    this.#cancels = [
      () => this.#expiry.stop(),
      clock.every(syncPeriodMs, () => this.#syncWithAny()),
    ]

    // Even an empty broadcast announces the new epoch, which expires the previous run's records.
    this.#publishSoon()
  }

  /** Sets one of this node's records, or deletes it with null. It is broadcast within 100 ms. */
  publish(key: Key, value: Json): PublishRefusal | null {
    if (this.#isStopped) return null
    const result = this.#records.publish(key, value, this.#deps.clock.monotonicMs())
    switch (result.kind) {
      case 'unchanged':
        return null
      case 'refused':
        // This is the caller's bug, but one lost record must not end the daemon.
        this.#deps.log.error({ key, reason: result.reason }, 'a record cannot be published')
        return result.reason
      case 'published':
        this.#publishSoon()
        this.#watchers.emit([result.record])
        return null
    }
  }

  /** Returns the live records of all nodes. */
  records(): readonly DiscoveryRecord[] {
    return this.#records.records()
  }

  /**
   * Emits all records, then batches of changes, in which null means deleted. Returns an unsubscribe
   * function.
   */
  watch(listener: (records: readonly DiscoveryRecord[]) => void): () => void {
    return this.#watchers.add(listener, () => this.records())
  }

  /** Drops a removed node's records at once. `isMember` keeps them out afterwards. */
  removeWriter(node: NodeId): void {
    this.#watchers.emit(this.#records.removeWriter(node))
  }

  stop(): void {
    this.#isStopped = true
    for (const cancel of [...this.#cancels, ...this.#cancelMarks]) cancel()
  }

  /**
   * Syncs now, and again once broadcasts reach the new peer, to cover what it missed in between.
   */
  #onPeerUp(node: NodeId): void {
    this.#startSync(node)
    this.#deps.clock.after(meshJoinMs, () => {
      if (this.#deps.transport.connected().includes(node)) this.#startSync(node)
    })
  }

  #publishSoon(): void {
    this.#expiry.wake()
    if (this.#isBatchDue) return
    this.#isBatchDue = true
    this.#deps.clock.after(batchMs, () => {
      this.#isBatchDue = false
      if (!this.#isStopped) this.#publishChanges()
    })
  }

  #publishChanges(): void {
    const { epoch } = this.#records
    const since = this.#published.epoch === epoch ? this.#published.through : 0
    for (const range of this.#records.localChangesSince(since, maxPublishedRecordsBytes)) {
      this.#broadcast(range)
      this.#published = { epoch, through: range.through }
    }
    this.#repeatMarkLater()
  }

  #broadcast(range: VersionRange): void {
    const { transport, signer } = this.#deps
    const payload = encodePublishedRecords(range)
    transport.publish(recordsTopic, Buffer.concat([signer.sign(payload), payload]))
  }

  /** Repeats the high-water mark after the last broadcast of a burst. */
  #repeatMarkLater(): void {
    for (const cancel of this.#cancelMarks) cancel()
    const isLarge = this.#records.digest().length > maxWritersForTwoMarks
    this.#cancelMarks = markDelaysMs.slice(isLarge ? 1 : 0).map((delayMs) =>
      this.#deps.clock.after(delayMs, () => {
        const { through } = this.#published
        for (const mark of this.#records.localChangesSince(through, maxPublishedRecordsBytes)) {
          this.#broadcast(mark)
        }
      }),
    )
  }

  #onBroadcast(bytes: Uint8Array): void {
    if (this.#isStopped) return
    const { signer } = this.#deps
    const signature = bytes.subarray(0, signatureBytes)
    const payload = bytes.subarray(signatureBytes)
    const range = decodePublishedRecords(payload)
    if (isRefused(range)) return this.#logDrop(undefined, 'a broadcast is malformed', range.refused)
    // Most broadcasts repeat a high-water mark, and the signature is most of their cost.
    if (this.#records.isKnown(range)) return
    // An unknown writer may just have joined. The repair fetches its records once it is in the
    // catalog.
    const isAuthentic = signer.isSignedBy(range.node, payload, signature)
    const merged = isAuthentic ? this.#merge([range], range.node) : 0
    if (merged === 0 || this.#records.hasGap(range.node)) this.#repairSoon()
  }

  /** Merges the ranges that `sender` may supply, and returns how many were accepted. */
  #merge(ranges: readonly VersionRange[], sender: NodeId): number {
    let merged = 0
    const changed: DiscoveryRecord[] = []
    const mayRelay = this.#deps.signer.isManager(sender)
    for (const range of ranges) {
      if (!mayRelay && range.node !== sender) continue
      if (!this.#isPlausibleEpoch(range.epoch)) {
        this.#logDrop(
          range.node,
          "the writer's start time is in the future",
          `epoch ${range.epoch}`,
        )
        continue
      }

      const result = this.#records.merge(range, this.#deps.clock.monotonicMs())
      if (result.kind !== 'merged') continue
      const [droppedKey] = result.droppedKeys
      if (droppedKey !== undefined) {
        this.#logDrop(range.node, 'a size limit is exceeded', droppedKey)
      }
      changed.push(...result.changed)
      merged++
    }
    if (merged > 0) this.#expiry.wake()
    this.#watchers.emit(changed)
    return merged
  }

  /**
   * Logs that received records were dropped, once a minute for each node and reason.
   *
   * @param node - Their writer or sender, if it is known.
   * @param detail - May hold text from that node.
   */
  #logDrop(node: NodeId | undefined, reason: string, detail: string): void {
    if (!this.#dropLog.shouldLog(`${node} ${reason}`)) return
    const fields = { node, reason, detail: printable(detail.slice(0, maxDetailLength)) }
    this.#deps.log.warn(fields, 'dropped gossiped records')
  }

  #isPlausibleEpoch(epoch: number): boolean {
    return epoch <= this.#deps.clock.nowMs() + maxClockAheadMs
  }

  #repairSoon(): void {
    if (this.#isRepairDue) return
    this.#isRepairDue = true
    const delayMs = backoffMs(this.#failedRepairs, initialRepairMs, maxRepairMs)
    this.#deps.clock.after(delayMs + this.#deps.random.below(initialRepairMs), () => {
      this.#isRepairDue = false
      const gaps = this.#records.writersWithGaps()
      const connected = new Set(this.#deps.transport.connected())
      const reachable = gaps.filter((writer) => connected.has(writer))
      for (const writer of reachable) this.#startSync(writer)
      if (reachable.length < Math.max(1, gaps.length)) this.#syncWithAny()
    })
  }

  /** Schedules another repair while any writer still has a gap. */
  #continueRepair(): void {
    const isComplete = this.#records.writersWithGaps().length === 0
    this.#failedRepairs = isComplete ? 0 : this.#failedRepairs + 1
    if (!isComplete && !this.#isStopped) this.#repairSoon()
  }

  /**
   * Starts a sync with a random connected peer. It prefers a manager, because a manager can supply
   * the records of all writers.
   */
  #syncWithAny(): void {
    const all = this.#deps.transport.connected()
    const managers = all.filter((node) => this.#deps.signer.isManager(node))
    const peers = managers.length > 0 ? managers : all
    const peer = peers[this.#deps.random.below(Math.max(1, peers.length))]
    if (peer !== undefined) this.#startSync(peer)
  }

  #startSync(peer: NodeId): void {
    if (this.#isStopped || this.#syncing.has(peer)) return
    if (this.#syncing.size >= maxSyncs) return void this.#waiting.add(peer)
    this.#waiting.delete(peer)
    this.#syncing.add(peer)
    this.#sync(peer)
      .catch((error: unknown) => {
        this.#deps.log.debug({ node: peer, reason: errorMessage(error) }, 'record sync failed')
      })
      .finally(() => {
        this.#syncing.delete(peer)
        const [next] = this.#waiting
        if (next !== undefined) this.#startSync(next)
        this.#continueRepair()
      })
  }

  /**
   * Runs one anti-entropy exchange with a peer. It compares summaries first. Usually they match,
   * and one round trip is enough.
   */
  async #sync(peer: NodeId): Promise<void> {
    const { transport, random } = this.#deps
    const request = summaryCodec.encode(this.#records.summary(random.below(2 ** 32)))
    const frame = await transport.request(peer, recordSumsProtocol, request, syncTimeoutMs)
    const groups = differencesCodec.decode(frame)
    if (isRefused(groups)) throw new MeshError({ code: 'discovery/bad-answer', ...groups })
    const differing = groups.filter((group) => this.#isExchangeable(group, peer))
    for (let from = 0; from < differing.length && !this.#isStopped; from += groupsPerRequest) {
      await this.#reconcile(peer, differing.slice(from, from + groupsPerRequest))
    }
  }

  /**
   * Whether this node and `peer` can exchange any records of a group of writers. Two workers can
   * exchange only their own records.
   */
  #isExchangeable(group: number, peer: NodeId): boolean {
    const hasManager = [this.#self, peer].some((node) => this.#deps.signer.isManager(node))
    return hasManager || group === groupOf(peer) || group === groupOf(this.#self)
  }

  /** Returns what this node may send. A worker relays no records of other nodes. */
  #scopeOf(groups: readonly number[]): SyncScope {
    const isLocalOnly = !this.#deps.signer.isManager(this.#self)
    return { maxBytes: maxResponseBytes, groups: new Set(groups), isLocalOnly }
  }

  /** Exchanges deltas in both directions until neither side makes progress. */
  async #reconcile(peer: NodeId, groups: readonly number[]): Promise<void> {
    const { transport } = this.#deps
    const scope = this.#scopeOf(groups)
    const sent = new Set<string>()
    let ranges: readonly VersionRange[] = []
    for (let round = 0; round < maxRounds && !this.#isStopped; round++) {
      const digest = this.#records.digest(scope.groups)
      const request = encodeSyncRequest({ groups, digest, ranges })
      const frame = await transport.request(peer, recordsProtocol, request, syncTimeoutMs)
      if (this.#isStopped) return
      const response = decodeSyncResponse(frame)
      if (isRefused(response)) {
        this.#logDrop(peer, 'a sync response is malformed', response.refused)
        throw new MeshError({ code: 'discovery/bad-answer', ...response })
      }

      const merged = this.#merge(response.ranges, peer)
      this.#bumpEpochIfBehind(response.digest, peer)
      // A peer that rejects a range keeps lacking it, so no range is sent twice.
      const missing = this.#records.deltaFor(response.digest, scope).ranges
      ranges = missing.filter((range) => !sent.has(keyOf(range)))
      for (const range of ranges) sent.add(keyOf(range))
      const isDone = response.isComplete || merged === 0
      if (isDone && ranges.length === 0) return
    }
  }

  async #handleSummary(from: NodeId, frame: Uint8Array): Promise<Uint8Array> {
    const summary = summaryCodec.decode(frame)
    if (isRefused(summary)) throw this.#refuse(from, summary.refused)
    return differencesCodec.encode(this.#records.differingGroups(summary))
  }

  async #handleSync(from: NodeId, frame: Uint8Array): Promise<Uint8Array> {
    const request = decodeSyncRequest(frame)
    if (isRefused(request)) throw this.#refuse(from, request.refused)
    const scope = this.#scopeOf(request.groups.slice(0, writerGroups))
    this.#merge(request.ranges, from)
    this.#bumpEpochIfBehind(request.digest, from)
    const { ranges, isComplete } = this.#records.deltaFor(request.digest, scope)
    const digest = this.#records.digest(scope.groups)
    return encodeSyncResponse({ digest, ranges, isComplete })
  }

  #refuse(node: NodeId, refused: string): MeshError {
    this.#logDrop(node, 'a sync request is malformed', refused)
    return new MeshError({ code: 'discovery/bad-question' })
  }

  /**
   * Raises this node's epoch if a peer's digest knows it under a later epoch (see
   * `RecordSet.bumpEpoch`). A worker is believed only once, and not near the limit, where nodes
   * with a slower clock would refuse the new epoch.
   */
  #bumpEpochIfBehind(digest: Digest, peer: NodeId): void {
    const mark = digest.find(({ node }) => node === this.#self)
    if (mark === undefined || mark.epoch <= this.#records.epoch) return
    const isTrusted = this.#deps.signer.isManager(peer)
    if (!this.#isPlausibleEpoch(mark.epoch + (isTrusted ? 0 : epochMarginMs))) return
    if (!isTrusted && this.#bumpedBy.has(peer)) return
    this.#bumpedBy.add(peer)
    this.#watchers.emit(this.#records.bumpEpoch(mark.epoch, this.#deps.clock.monotonicMs()))
    if (this.#published.epoch !== this.#records.epoch) this.#publishSoon()
  }
}

const keyOf = ({ node, epoch, through }: VersionRange): string => `${node} ${epoch} ${through}`
