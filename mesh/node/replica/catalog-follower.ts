import { unreachable } from '../../base/assert.ts'
import { backoffMs, jitterMs } from '../../base/backoff.ts'
import { afterRunning } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import { TimeoutBackoff } from '../../base/timeout-backoff.ts'
import { CatalogView } from '../../catalog/catalog-view.ts'
import type { CatalogDelta, CatalogReader, ObjectRef, StoredObject } from '../../catalog/types.ts'
import type { FrameStream, Transport } from '../../transport/transport.ts'
import { feedCodec, feedProtocol, type FeedMessage } from '../../wire/catalog-feed-message.ts'
import { isRefused } from '../../wire/frames.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'
import { Watchers } from '../watchers.ts'

const feedTimeoutMs = 5000
/**
 * Upper bound of the silence after which a worker switches to another manager's feed. Each switch
 * costs a snapshot, so the timeout grows up to this if the managers are only slow.
 */
const maxFeedTimeoutMs = 15_000
/**
 * After this long without a feed, managers that the catalog does not list are tried too. All listed
 * ones may have been replaced.
 */
const unlistedManagersAfterMs = 3000
const initialRetryMs = 100
const maxRetryMs = 3000
/**
 * Most bytes of one delta that a follower collects. It is larger than any catalog, and stops a
 * faulty manager from sending parts without end.
 */
const maxDeltaBytes = 256 * 1024 * 1024

export interface CatalogFollowerDeps extends Pick<MeshNodeDeps, 'clock' | 'random' | 'log'> {
  readonly transport: Transport
  /** Returns the known managers, from the catalog or the saved member list. */
  readonly managers: () => readonly NodeId[]
  /** The protocol id of the feed to open. Defaults to the feed of a worker's projection. */
  readonly protocol?: string
}

interface PartialDelta {
  readonly reset: boolean
  readonly upserts: StoredObject[]
  readonly removals: ObjectRef[]
  bytes: number
}

/**
 * The worker's side of the catalog feed. It holds the worker's projection, and switches to another
 * manager when the current one fails or falls behind.
 */
export class CatalogFollower {
  readonly #deps: CatalogFollowerDeps
  readonly #view = new CatalogView()
  /** All objects of the view, for `snapshot`. */
  readonly #objects = new Map<string, StoredObject>()
  readonly #watchers = new Watchers<CatalogDelta>()
  readonly #timeouts: TimeoutBackoff
  #stream: FrameStream | null = null
  #partial: PartialDelta | null = null
  #lastManager: NodeId | null = null
  #failures = 0
  #isCurrent = false
  #lastMessageMs: number
  #isStopped = false
  #cancelTimeout: () => void = () => {}
  #cancelRetry: () => void = () => {}

  /** @param saved - The result of `snapshot` before a restart. */
  constructor(deps: CatalogFollowerDeps, saved: CatalogDelta | null = null) {
    this.#deps = deps
    this.#timeouts = new TimeoutBackoff(deps.clock)
    this.#lastMessageMs = deps.clock.monotonicMs()
    if (saved !== null) this.#apply({ ...saved, reset: true })
    this.#retryAfter(0)
  }

  catalog(): CatalogReader {
    return this.#view
  }

  /** Whether a manager has confirmed the catalog since this process started. */
  get isCurrent(): boolean {
    return this.#isCurrent
  }

  /** Returns the manager of the open feed, or null. */
  manager(): NodeId | null {
    return this.#stream?.peer ?? null
  }

  /** Emits a reset with all objects, and then each delta. */
  watchCatalog(listener: (delta: CatalogDelta) => void): () => void {
    const onBatch = (deltas: readonly CatalogDelta[]): void => {
      for (const delta of deltas) listener(delta)
    }
    return this.#watchers.add(onBatch, () => [this.snapshot()])
  }

  /** Returns the whole projection as a reset delta. */
  snapshot(): CatalogDelta {
    const upserts = [...this.#objects.values()]
    return { index: this.#view.index, reset: true, upserts, removals: [] }
  }

  stop(): void {
    this.#isStopped = true
    this.#cancelTimeout()
    this.#cancelRetry()
    this.#stream?.close()
    this.#stream = null
  }

  #retryAfter(delayMs: number): void {
    this.#cancelRetry()
    if (this.#isStopped) return
    this.#cancelRetry = this.#deps.clock.after(delayMs, () => void this.#connect())
  }

  async #connect(): Promise<void> {
    const manager = this.#pickManager()
    if (manager === null) return this.#retryLater()
    this.#lastManager = manager
    try {
      const stream = await this.#deps.transport.openStream(
        manager,
        this.#deps.protocol ?? feedProtocol,
      )
      if (this.#isStopped) return stream.close()
      this.#follow(stream)
    } catch (error) {
      this.#deps.log.debug({ manager, error }, 'no feed from this manager')
      this.#failures++
      this.#retryLater()
    }
  }

  /**
   * Picks a connected manager to follow, if possible not the last one. The choice is random, so
   * that the workers of a lost manager spread over the others.
   */
  #pickManager(): NodeId | null {
    const { transport, random } = this.#deps
    const connected = transport.connected()
    const reachable = this.#managers().filter((node) => connected.includes(node))
    const others = reachable.filter((node) => node !== this.#lastManager)
    const candidates = others.length > 0 ? others : reachable
    return candidates.length === 0 ? null : (candidates[random.below(candidates.length)] ?? null)
  }

  /**
   * Returns the managers whose feed may be opened. If no listed manager provides a feed, any peer
   * with a manager certificate qualifies.
   */
  #managers(): readonly NodeId[] {
    const { transport, clock, managers } = this.#deps
    const isDisconnected = clock.monotonicMs() - this.#lastMessageMs >= unlistedManagersAfterMs
    const unlisted = isDisconnected ? transport.managers() : []
    return [...new Set([...managers(), ...unlisted])]
  }

  #retryLater(): void {
    const delayMs = backoffMs(this.#failures, initialRetryMs, maxRetryMs)
    this.#retryAfter(jitterMs(delayMs, this.#deps.random))
  }

  #follow(stream: FrameStream): void {
    this.#stream = stream
    this.#partial = null
    this.#restartTimeout(stream)
    stream.onFrame((frame) => this.#onFrame(stream, frame))
    stream.onClose(() => this.#onStreamLost(stream))
  }

  #onStreamLost(stream: FrameStream): void {
    if (this.#stream !== stream) return
    this.#stream = null
    this.#cancelTimeout()
    this.#failures++
    this.#retryLater()
  }

  #restartTimeout(stream: FrameStream): void {
    this.#cancelTimeout()
    const timeoutMs = Math.min(this.#timeouts.scale(feedTimeoutMs), maxFeedTimeoutMs)
    this.#cancelTimeout = afterRunning(this.#deps.clock, timeoutMs, () => {
      this.#timeouts.increase()
      this.#abandon(stream, 'no heartbeat from the manager')
    })
  }

  #abandon(stream: FrameStream, reason: string): void {
    if (this.#stream !== stream) return
    this.#deps.log.info({ manager: stream.peer, reason }, 'switching to another catalog feed')
    this.#onStreamLost(stream)
    stream.close()
  }

  #onFrame(stream: FrameStream, frame: Uint8Array): void {
    if (this.#stream !== stream) return
    const message = feedCodec.decode(frame)
    if (isRefused(message)) return this.#abandon(stream, 'a message was malformed')
    // Another manager has already sent a later index, so this one is lagging or partitioned.
    if (message.index < this.#view.index) return this.#abandon(stream, 'the manager is behind')

    this.#restartTimeout(stream)
    this.#lastMessageMs = this.#deps.clock.monotonicMs()
    switch (message.kind) {
      case 'heartbeat':
        this.#isCurrent = true
        if (message.index > this.#view.index) {
          this.#applyAndEmit({ index: message.index, reset: false, upserts: [], removals: [] })
        }
        return
      case 'part':
        return this.#collect(stream, message, frame.length)
      default:
        return unreachable(message)
    }
  }

  #collect(stream: FrameStream, part: Extract<FeedMessage, { kind: 'part' }>, bytes: number): void {
    const partial = this.#partial ?? { reset: part.reset, upserts: [], removals: [], bytes: 0 }
    this.#partial = partial
    partial.upserts.push(...part.upserts)
    partial.removals.push(...part.removals)
    partial.bytes += bytes
    if (partial.bytes > maxDeltaBytes) return this.#abandon(stream, 'a delta is too large')
    if (!part.isLast) return
    this.#partial = null
    this.#isCurrent = true
    this.#failures = 0
    const { reset, upserts, removals } = partial
    this.#applyAndEmit({ index: part.index, reset, upserts, removals })
  }

  #applyAndEmit(delta: CatalogDelta): void {
    this.#apply(delta)
    this.#watchers.emit([delta])
  }

  #apply(delta: CatalogDelta): void {
    if (delta.reset) this.#objects.clear()
    for (const { kind, id } of delta.removals) this.#objects.delete(`${kind}/${id}`)
    for (const object of delta.upserts) this.#objects.set(`${object.kind}/${object.id}`, object)
    this.#view.apply(delta)
  }
}
