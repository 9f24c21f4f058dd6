import { join } from 'node:path'
import { retryWhile } from '#mesh/base/backoff.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { ImageBlob } from '#model/images/image.ts'
import type { BlobInventory, ManagerInventory } from '#model/images/report.ts'
import { managersOf, type NodeView } from '#model/node.ts'
import { presenceOf, type ClusterView } from '#model/observed.ts'
import { type NodeStreams, StreamRefusedError } from '../streams/node-streams.ts'
import { decodeBlob, imageFault } from './blob-codec.ts'
import { BlobPeers } from './blob-peers.ts'
import { BlobServer } from './blob-server.ts'
import { BlobStore, type BlobStoreDeps } from './blob-store.ts'

/** What the blobs of a node need from its daemon. */
export interface ClusterBlobsDeps extends BlobStoreDeps {
  readonly node: Pick<MeshNode, 'self' | 'barrier'>
  readonly view: () => ClusterView
  readonly streams: Pick<NodeStreams, 'open' | 'serve'>
  readonly dataDir: string
  readonly random: Random
}

/** A blob, and the other nodes that have it. */
export interface LocatedBlob extends ImageBlob {
  readonly holders: readonly NodeView[]
}

/** This node's access to the blobs of the cluster: its own store, and those of the managers. */
export class ClusterBlobs implements Disposable {
  readonly store: BlobStore
  readonly peers: BlobPeers
  /** When a push last relied on each blob of the store, by digest. It delays the blob's removal. */
  readonly usedAtMs = new Map<string, number>()
  readonly #deps: ClusterBlobsDeps
  readonly #server: BlobServer
  readonly #stopped = new AbortController()
  /** The copies in progress, by digest, so that a repair and a push share a copy. */
  readonly #copies = new Map<string, Promise<unknown>>()
  #copyError: string | null = null

  constructor(deps: ClusterBlobsDeps) {
    this.#deps = deps
    this.store = new BlobStore(join(deps.dataDir, 'images'), deps)
    this.peers = new BlobPeers(deps)
    this.#server = new BlobServer({
      ...deps,
      store: this.store,
      catalog: () => deps.view().catalog,
      barrier: () => deps.node.barrier(),
      inventory: () => this.#inventory(),
      copy: (blobs, peer) => {
        const holders = this.otherManagers.filter(({ id }) => id === peer)
        return this.copy(blobs.map((blob) => ({ ...blob, holders })))
      },
    })
  }

  /** Aborts when the node stops. */
  get signal(): AbortSignal {
    return this.#stopped.signal
  }

  get otherManagers(): NodeView[] {
    return managersOf(this.#deps.view().catalog).filter(({ id }) => id !== this.#deps.node.self)
  }

  /**
   * Finds blobs here, or else on `nodes`. The result lacks those that no node has reported.
   *
   * @param nodes - The default is the other managers.
   */
  async locate(
    digests: readonly string[],
    nodes: readonly NodeView[] = this.otherManagers,
  ): Promise<Map<string, LocatedBlob>> {
    const own = await this.#markUsed(digests)
    const others = digests.every((digest) => own.has(digest)) ? [] : nodes
    const inventories = await Promise.all(others.map(({ id }) => this.#inventoryOf(id)))
    const located = digests.flatMap((Digest): LocatedBlob[] => {
      const sizes = inventories.map((inventory) => inventory?.blobs.get(Digest))
      const Size = own.get(Digest) ?? sizes.find((size) => size !== undefined)
      if (Size === undefined) return []
      return [{ Digest, Size, holders: others.filter((_, at) => sizes[at] === Size) }]
    })
    return new Map(located.map((blob) => [blob.Digest, blob]))
  }

  /**
   * Stores those of the blobs that this node lacks, one at a time.
   *
   * @throws MeshError `image/no-space` or `image/unavailable`.
   */
  async copy(blobs: readonly LocatedBlob[]): Promise<void> {
    const own = await this.#markUsed(blobs.map(({ Digest }) => Digest))
    for (const blob of blobs.filter(({ Digest }) => !own.has(Digest))) {
      await this.#copies.getOrInsertComputed(blob.Digest, () =>
        this.#copyOne(blob).finally(() => this.#copies.delete(blob.Digest)),
      )
    }
  }

  /**
   * Copies the blobs to all managers, and resolves when a majority has them, this manager included.
   * The other copies go on.
   *
   * @throws MeshError as `copy`, or `image/no-majority` with the reason of each manager. The code
   *   is `image/no-majority-space` if any of them has no room.
   */
  async replicate(blobs: readonly LocatedBlob[], signal: AbortSignal): Promise<void> {
    await this.copy(blobs)

    const others = this.otherManagers
    const needed = Math.floor((others.length + 1) / 2)
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const failures: string[] = []
    let copies = 0
    let lacksSpace = false
    const count = (): void => {
      if (copies >= needed) resolve()
      else if (others.length - failures.length < needed) {
        const code = lacksSpace ? 'image/no-majority-space' : 'image/no-majority'
        reject(imageFault(code, failures.join('; ')))
      }
    }

    for (const { id, name } of others) {
      const request = this.#isDown(id)
        ? Promise.reject(new Error('it is down'))
        : this.peers.requestCopy(id, blobs, signal)
      void request
        .then(
          () => copies++,
          (error: unknown) => {
            lacksSpace ||= error instanceof StreamRefusedError && error.code === 'no-space'
            failures.push(`${name}: ${describeFault(error)}`)
          },
        )
        .then(count)
    }
    count()
    await promise

    // The wait may have been long enough for a removal.
    await this.copy(blobs)
  }

  /**
   * Passes the content of a blob to `consume`, from this node's store or else from a manager.
   *
   * @throws MeshError `image/unavailable` or `image/damaged`, or the error of `consume`.
   */
  async read<T>(
    blob: ImageBlob,
    signal: AbortSignal,
    consume: (content: AsyncIterable<Buffer>) => Promise<T>,
  ): Promise<T> {
    if ((await this.store.checkedAtMs(blob)) !== null) return consume(this.store.read(blob))
    const present = this.otherManagers.filter(({ id }) => !this.#isDown(id))
    // A node that is cut off for a moment takes all managers for dead.
    const sources = present.length > 0 ? present : this.otherManagers
    return this.peers.read(blob, sources, signal, (stored) => consume(decodeBlob(stored, blob)))
  }

  /** Returns what each manager has. Only a manager may call it. */
  inventories(): Promise<ManagerInventory[]> {
    const { view, node } = this.#deps
    return Promise.all(
      managersOf(view().catalog).map(async ({ id, name }) => ({
        name,
        inventory: await (id === node.self ? this.#inventory() : this.#inventoryOf(id)),
      })),
    )
  }

  [Symbol.dispose](): void {
    this.#stopped.abort()
    this.#server[Symbol.dispose]()
  }

  async #copyOne(blob: LocatedBlob): Promise<void> {
    if ((await this.store.checkedAtMs(blob)) !== null) return
    const { holders } = blob
    try {
      await retryWhile(
        (error) => isFault(error, 'image/unavailable'),
        Math.min(2, holders.length || 1),
        () => this.peers.read(blob, holders, this.signal, (it) => this.store.write(blob, it)),
      )
      this.#copyError = null
    } catch (error) {
      this.#copyError = describeFault(error)
      throw error
    }
  }

  /**
   * Records that these blobs are in use, which delays their removal. Returns the sizes of all blobs
   * of the store.
   */
  async #markUsed(digests: readonly string[]): Promise<ReadonlyMap<string, number>> {
    const own = await this.store.list()
    const nowMs = this.#deps.clock.nowMs()
    for (const digest of digests) if (own.has(digest)) this.usedAtMs.set(digest, nowMs)
    return own
  }

  #inventory(): Promise<BlobInventory> {
    return this.store.list().then(
      (blobs) => ({ blobs, error: this.#copyError }),
      (error: unknown) => ({ blobs: new Map(), error: describeFault(error) }),
    )
  }

  async #inventoryOf(node: NodeId): Promise<BlobInventory | null> {
    return this.#isDown(node) ? null : this.peers.inventory(node, this.signal)
  }

  #isDown(node: NodeId): boolean {
    return ['dead', 'left'].includes(presenceOf(this.#deps.view().observed, node))
  }
}
