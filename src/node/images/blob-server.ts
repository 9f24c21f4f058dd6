// The stream services by which other nodes reach this node's blobs.
import type { Duplex } from 'node:stream'
import { promisify } from 'node:util'
import { withTimeout, type Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '#model/catalog-object.ts'
import { blobsOf, type ImageBlob } from '#model/images/image.ts'
import type { BlobInventory } from '#model/images/report.ts'
import { wantedBlobsOf } from '#model/images/retention.ts'
import { blobsOfCopies } from '#model/secrets/stored-copy.ts'
import { nodeById } from '#model/node.ts'
import { tasksByNode } from '#model/task.ts'
import { grantsOf } from '#model/cluster/projection.ts'
import type {
  NodeStreams,
  StreamKind,
  StreamRequest,
  StreamService,
} from '../streams/node-streams.ts'
import { blobServices, sizeLine, type InventoryMessage } from './blob-peers.ts'
import { blobName, parseBlobName, type BlobStore } from './blob-store.ts'
import { imageFault } from './blob-codec.ts'

interface BlobServerDeps {
  readonly streams: Pick<NodeStreams, 'serve'>
  readonly store: BlobStore
  readonly catalog: () => CatalogReader
  readonly inventory: () => Promise<BlobInventory>
  /** Stores the blobs that this node lacks, from `peer`. */
  readonly copy: (blobs: readonly ImageBlob[], peer: NodeId) => Promise<void>
  /** Resolves once this node, as a manager, has all writes. */
  readonly barrier: () => Promise<void>
  readonly clock: Clock
}

/**
 * Most blobs that a node sends at a time. It leaves streams free, so that backups and moves go on
 * during a deployment.
 */
const maxReads = 32
const maxReadsPerPeer = 6
/**
 * How long a peer may take to accept one chunk. It is long, because an engine may stop reading
 * while it unpacks an earlier layer.
 */
const writeTimeoutMs = 120_000

type Receiver = Awaited<ReturnType<StreamService>>

/** Serves all blobs to managers, and to a worker those of the images and copies that it is granted. */
export class BlobServer implements Disposable {
  readonly #deps: BlobServerDeps
  readonly #scope = new DisposableStack()
  readonly #reads = new Set<StreamRequest>()

  constructor(deps: BlobServerDeps) {
    this.#deps = deps
    const serve = (service: StreamKind, handler: StreamService): unknown =>
      this.#scope.use(deps.streams.serve(service, handler))
    serve(blobServices.read, (request) => this.#read(request))
    serve(blobServices.inventory, (request) => this.#inventory(request))
    serve(blobServices.copy, (request) => this.#copy(request))
    serve(blobServices.complete, () => this.#complete())
  }

  [Symbol.dispose](): void {
    this.#scope.dispose()
  }

  async #read(request: StreamRequest): Promise<Receiver> {
    const { store, clock } = this.#deps
    const { peer, params, signal } = request
    const blob = parseBlobName(params['blobs'] ?? '')
    if (blob === null || !(this.#isManager(peer) || this.#isGranted(peer, blob))) {
      throw new Error('no task of the calling node has this image')
    }

    const { offset, size } = params
    const storedBytes = await store.storedBytes(blob)
    // A copy that was compressed in another way cannot continue a transfer.
    if (storedBytes === null || storedBytes !== Number(size ?? storedBytes)) {
      throw imageFault('image/absent', 'it does not have the blob')
    }

    const ownReads = [...this.#reads].filter((read) => read.peer === peer).length
    if (this.#reads.size >= maxReads || ownReads >= maxReadsPerPeer) {
      throw new Error('it is sending too many blobs')
    }
    signal.throwIfAborted()
    this.#reads.add(request)
    signal.addEventListener('abort', () => this.#reads.delete(request), { once: true })

    return (stream) => {
      const write = promisify<Buffer, void>((chunk, done) => stream.write(chunk, done))
      const writeInTime = (chunk: Buffer): Promise<void> =>
        withTimeout(clock, writeTimeoutMs, write(chunk), () => {
          throw new Error('the peer does not read')
        })
      let skipBytes = Number(offset) || 0
      const writeRest = async (chunk: Buffer): Promise<void> => {
        const rest = chunk.subarray(Math.max(0, skipBytes))
        skipBytes -= chunk.length
        if (rest.length > 0) await writeInTime(rest)
      }

      if (size === undefined) stream.write(sizeLine(storedBytes))
      store.send(blob, writeRest).then(
        () => finish(stream),
        () => stream.destroy(),
      )
    }
  }

  async #inventory({ peer }: StreamRequest): Promise<Receiver> {
    this.#requireManager(peer)
    const { blobs, error } = await this.#deps.inventory()
    const names = Array.from(blobs, ([Digest, Size]) => blobName({ Digest, Size }))
    const message: InventoryMessage = { blobs: names, error }
    return (stream) => finish(stream, JSON.stringify(message))
  }

  async #copy({ peer, params }: StreamRequest): Promise<Receiver> {
    this.#requireManager(peer)
    const blobs = (params['blobs'] ?? '').split('.').map(parseBlobName)
    if (!blobs.every((blob) => blob !== null)) throw new Error('the list of blobs is malformed')
    await this.#deps.copy(blobs, peer)
    return finish
  }

  async #complete(): Promise<Receiver> {
    await this.#deps.barrier()
    const stored = await this.#deps.store.list()
    if (wantedBlobsOf(this.#deps.catalog()).every(({ Digest }) => stored.has(Digest))) {
      return finish
    }
    throw new Error('it lacks some blobs')
  }

  #isGranted(peer: NodeId, { Digest }: ImageBlob): boolean {
    const catalog = this.#deps.catalog()
    const grants = [...catalog.lookup(tasksByNode, peer), ...catalog.list('volume')].flatMap(
      (object) => grantsOf(object, peer),
    )
    const images = grants.flatMap(({ kind, id }) =>
      kind === 'image' || kind === 'image-tag' ? (getBody(catalog, kind, id) ?? []) : [],
    )
    const secrets = grants.flatMap(({ kind, id }) =>
      kind === 'secret' ? (getBody(catalog, kind, id)?.Spec ?? []) : [],
    )
    return [...blobsOf(images), ...blobsOfCopies(secrets)].some((blob) => blob.Digest === Digest)
  }

  #isManager(peer: NodeId): boolean {
    return nodeById(this.#deps.catalog(), peer)?.role === 'manager'
  }

  #requireManager(peer: NodeId): void {
    if (!this.#isManager(peer)) throw new Error('the calling node is not a manager')
  }
}

/** Closes the stream once all is sent, so that a peer cannot hold it. */
const finish = (stream: Duplex, text = ''): void =>
  void stream.resume().end(text, () => stream.destroy())
