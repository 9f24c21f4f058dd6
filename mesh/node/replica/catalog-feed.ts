import type { NodeId } from '../../base/ids.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { Catalog } from '../../catalog/catalog.ts'
import { Projection, type ProjectedDelta, type ProjectionRules } from '../../catalog/projection.ts'
import type { CatalogDelta, StoredObject } from '../../catalog/types.ts'
import type { FrameStream, Transport } from '../../transport/transport.ts'
import {
  barrierCodec,
  barrierProtocol,
  feedCodec,
  feedProtocol,
  fullFeedProtocol,
  type FeedMessage,
} from '../../wire/catalog-feed-message.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'
import type { LeaderView } from '../mesh-node.ts'

const batchMs = 50
const heartbeatMs = 2000
/**
 * Time after which a worker that reads nothing of its feed is disconnected. It then reconnects and
 * receives a reset.
 */
const stallTimeoutMs = 10_000
const maxPartObjects = 200
const targetPartBytes = 256 * 1024
const wholeCatalog: ProjectionRules = { projectObject: (object) => object, grantsOf: () => [] }

export interface CatalogFeedDeps extends Pick<MeshNodeDeps, 'policy' | 'clock' | 'log'> {
  readonly transport: Transport
  readonly catalog: () => Catalog
  readonly watchCatalog: (listener: (delta: CatalogDelta) => void) => () => void
  /**
   * Whether this manager knows a leader. If not, it stops heartbeats, and its workers switch
   * managers.
   */
  readonly isCurrent: () => boolean
  /** Passes a read barrier, and resolves with the leader. */
  readonly barrier: () => Promise<LeaderView>
}

/**
 * The manager's side of the catalog feed. Each connected worker receives a snapshot of its
 * projection, and then deltas and heartbeats. A manager may ask for the whole catalog instead.
 */
export class CatalogFeed {
  readonly #deps: CatalogFeedDeps
  readonly #workers = new Set<WorkerFeed>()
  readonly #stops: readonly (() => void)[]
  #cancelBatch: (() => void) | null = null

  constructor(deps: CatalogFeedDeps) {
    this.#deps = deps
    deps.transport.onStream(feedProtocol, (stream) => this.#open(stream, false))
    deps.transport.onStream(fullFeedProtocol, (stream) => this.#open(stream, true))
    deps.transport.onRequest(barrierProtocol, (from) => this.#handleBarrier(from))
    this.#stops = [
      deps.watchCatalog((delta) => this.#onCatalogChange(delta)),
      deps.clock.every(heartbeatMs, () => this.#heartbeat()),
    ]
  }

  stop(): void {
    for (const stop of this.#stops) stop()
    this.#cancelBatch?.()
    for (const worker of this.#workers) worker.close()
    this.#workers.clear()
  }

  async #handleBarrier(from: NodeId): Promise<Uint8Array> {
    if (!isAdmitted(this.#deps, from, true)) throw new MeshError({ code: 'raft/not-a-manager' })
    const { leader, term } = await this.#deps.barrier()
    for (const worker of this.#workers) if (worker.peer === from) worker.heartbeat()
    return barrierCodec.encode({ index: this.#deps.catalog().index, leader, term })
  }

  #open(stream: FrameStream, isFull: boolean): void {
    const mayFollow = isAdmitted(this.#deps, stream.peer, isFull)
    if (!mayFollow || !this.#deps.isCurrent()) return stream.close()
    const worker = new WorkerFeed(stream, isFull, this.#deps)
    stream.onClose(() => {
      this.#workers.delete(worker)
      worker.close()
    })
    this.#workers.add(worker)
    worker.update()
  }

  #onCatalogChange({ reset, upserts, removals }: CatalogDelta): void {
    if (!reset && upserts.length === 0 && removals.length === 0) return
    this.#cancelBatch ??= this.#deps.clock.after(batchMs, () => {
      this.#cancelBatch = null
      for (const worker of this.#workers) worker.update()
    })
  }

  #heartbeat(): void {
    if (!this.#deps.isCurrent()) return
    for (const worker of this.#workers) worker.heartbeat()
  }
}

/**
 * Whether the peer may follow the feed. Any member may follow its projection. The whole catalog has
 * every key, so it needs both a manager's role and a manager's certificate.
 */
function isAdmitted(deps: CatalogFeedDeps, peer: NodeId, isFull: boolean): boolean {
  const role = deps.policy.roleOf(deps.catalog(), peer)
  return isFull ? role === 'manager' && deps.transport.managers().includes(peer) : role !== null
}

/** The feed to one worker: what it has been sent, and what is queued for it. */
class WorkerFeed {
  readonly #stream: FrameStream
  readonly #deps: CatalogFeedDeps
  readonly #isFull: boolean
  readonly #projection: Projection
  /** The parts of the delta in progress. They are encoded only as fast as the stream takes them. */
  #parts: Iterator<FeedMessage, undefined> | null = null
  /** The part that the stream has refused. */
  #frame: Uint8Array | null = null
  #sentIndex = -1
  #isBehind = false
  #isClosed = false
  #progressAtMs: number
  #cancelFlush: (() => void) | null = null

  constructor(stream: FrameStream, isFull: boolean, deps: CatalogFeedDeps) {
    this.#stream = stream
    this.#deps = deps
    this.#isFull = isFull
    this.#projection = new Projection(isFull ? wholeCatalog : deps.policy, stream.peer)
    this.#progressAtMs = deps.clock.monotonicMs()
  }

  get peer(): NodeId {
    return this.#stream.peer
  }

  /**
   * Sends the difference between the current projection and the sent one. For a slow worker,
   * changes are coalesced.
   */
  update(): void {
    if (this.#isClosed) return
    if (this.#parts !== null) {
      this.#isBehind = true
      return
    }
    this.#isBehind = false
    const catalog = this.#deps.catalog()
    const { peer } = this.#stream
    if (!isAdmitted(this.#deps, peer, this.#isFull)) {
      this.#deps.log.info({ node: peer }, 'closed the feed of a node that was removed or demoted')
      return this.close()
    }
    const delta = this.#projection.advance(catalog)
    this.#sentIndex = catalog.index
    if (delta === null) return
    this.#parts = splitDelta(catalog.index, delta)
    this.#progressAtMs = this.#deps.clock.monotonicMs()
    this.#flush()
  }

  #flush(): void {
    const nowMs = this.#deps.clock.monotonicMs()
    for (let frame = this.#nextFrame(); frame !== null; frame = this.#nextFrame()) {
      if (!this.#stream.send(frame)) {
        if (nowMs - this.#progressAtMs > stallTimeoutMs) this.close()
        else this.#flushLater()
        return
      }
      this.#frame = null
      this.#progressAtMs = nowMs
    }
    if (this.#isBehind) this.update()
  }

  #nextFrame(): Uint8Array | null {
    if (this.#frame !== null) return this.#frame
    const part = this.#parts?.next().value
    if (part === undefined) this.#parts = null
    else this.#frame = feedCodec.encode(part)
    return this.#frame
  }

  heartbeat(): void {
    this.update()
    if (this.#parts !== null || this.#isClosed) return
    this.#stream.send(feedCodec.encode({ kind: 'heartbeat', index: this.#sentIndex }))
  }

  #flushLater(): void {
    this.#cancelFlush ??= this.#deps.clock.after(batchMs, () => {
      this.#cancelFlush = null
      this.#flush()
    })
  }

  close(): void {
    this.#cancelFlush?.()
    this.#cancelFlush = null
    this.#parts = null
    this.#frame = null
    this.#isBehind = false
    this.#isClosed = true
    this.#stream.close()
  }
}

/**
 * Splits a delta into one or more parts, so that it does not delay other streams on the connection.
 */
function* splitDelta(index: number, delta: ProjectedDelta): Generator<FeedMessage, undefined> {
  let part = { ...delta, upserts: [] as StoredObject[] }
  let bytes = 0
  for (const object of delta.upserts) {
    if (bytes >= targetPartBytes || part.upserts.length >= maxPartObjects) {
      yield { kind: 'part', index, ...part, isLast: false }
      part = { reset: false, upserts: [], removals: [] }
      bytes = 0
    }
    part.upserts.push(object)
    bytes += JSON.stringify(object.body).length
  }
  yield { kind: 'part', index, ...part, isLast: true }
}
