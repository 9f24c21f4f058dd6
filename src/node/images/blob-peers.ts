// The client of the stream services that `blob-server.ts` offers.
import type { Duplex } from 'node:stream'
import QuickLRU from 'quick-lru'
import * as z from 'zod'
import { backoffMs, jitterMs } from '#mesh/base/backoff.ts'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import { shuffled, type Random } from '#mesh/base/random.ts'
import type { ImageBlob } from '#model/images/image.ts'
import type { BlobInventory } from '#model/images/report.ts'
import type { NodeView } from '#model/node.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { deadline, withDeadline } from '#platform/runtime/deadline.ts'
import { StreamRefusedError, type NodeStreams } from '../streams/node-streams.ts'
import { failOnStall, imageFault } from './blob-codec.ts'
import { blobName, parseBlobName } from './blob-store.ts'

/** The names of the stream services. The parameter `blobs` has names with a dot between them. */
export const blobServices = {
  /**
   * Sends the compressed blob. With `offset` alone, a `sizeLine` comes first. With
   * that `size` too, it sends the rest.
   */
  read: 'image-blob',
  /** Sends a JSON document of `inventorySchema`. Only for managers. */
  inventory: 'image-inventory',
  /** Accepts once the node has stored the blobs. Only for managers. */
  copy: 'image-copy',
  /** Accepts if the node has the blobs of all images. */
  complete: 'image-complete',
} as const

/** Formats the 16-byte line that states a compressed blob's size before its data. */
export const sizeLine = (bytes: number): string => `${String(bytes).padStart(15, '0')}\n`

const inventorySchema = z.object({ blobs: z.array(z.string()), error: z.string().nullable() })

/** A `BlobInventory` in the form in which nodes send it. */
export type InventoryMessage = z.infer<typeof inventorySchema>

const maxInventoryBytes = 16 * 1024 * 1024
const responseTimeoutMs = 4000
/**
 * How long a new read keeps trying busy or silent nodes. It is less than the time for which an
 * engine waits for the head of a response.
 */
const busyTimeoutMs = 20_000
/** A transfer that has begun waits this long for a manager that can continue it. */
const resumeTimeoutMs = 120_000

interface BlobPeersDeps {
  readonly streams: Pick<NodeStreams, 'open'>
  readonly clock: Clock
  readonly random: Random
}

/** Requests blobs and inventories from other nodes. */
export class BlobPeers {
  readonly #deps: BlobPeersDeps
  /** When a read from each node last failed. Such a node is tried last. */
  readonly #failedAtMs = new QuickLRU<NodeId, number>({ maxSize: 64, maxAge: 300_000 })

  constructor(deps: BlobPeersDeps) {
    this.#deps = deps
  }

  /**
   * Passes the compressed blob from one of `sources` to `consume`. It waits for busy and silent
   * nodes. A transfer that breaks continues where it stopped, from any of `sources`.
   *
   * @throws MeshError `image/unavailable` with the reason of each node, or the error of `consume`.
   */
  async read<T>(
    blob: ImageBlob,
    sources: readonly NodeView[],
    signal: AbortSignal,
    consume: (stored: AsyncIterable<Buffer>) => Promise<T>,
  ): Promise<T> {
    const { clock } = this.#deps
    using scope = new DisposableStack()
    const ended = scope.adopt(new AbortController(), (it) => it.abort())
    const bounded = AbortSignal.any([signal, ended.signal])

    let { source, stream } = await this.#openAny(blob, sources, bounded, { offset: '0' })
    const resume = async (offset: number, size: number): Promise<void> => {
      stream.destroy()
      this.#failedAtMs.set(source.id, clock.monotonicMs())
      const range = { offset: String(offset), size: String(size) }
      ;({ source, stream } = await this.#openAny(blob, sources, bounded, range))
    }
    const current = () => failOnStall(stream[Symbol.asyncIterator](), clock)

    try {
      return await consume(joinParts(current, resume))
    } catch (error) {
      if (signal.aborted || isFault(error, 'image/no-space')) throw error
      this.#failedAtMs.set(source.id, this.#deps.clock.monotonicMs())
      const reason = `the transfer from ${source.name} failed: ${describeFault(error)}`
      throw imageFault('image/unavailable', reason)
    } finally {
      stream.destroy()
    }
  }

  /** Asks a node which blobs it has. Returns null if the node does not respond. */
  async inventory(node: NodeId, signal: AbortSignal): Promise<BlobInventory | null> {
    try {
      using limit = deadline(this.#deps.clock, responseTimeoutMs, signal)
      const stream = await this.#deps.streams.open(node, blobServices.inventory, {}, limit.signal)
      const text = String(await readAtMost(stream, maxInventoryBytes))
      const { blobs, error } = inventorySchema.parse(JSON.parse(text))
      const parsed = blobs.flatMap((name) => parseBlobName(name) ?? [])
      return { blobs: new Map(parsed.map(({ Digest, Size }) => [Digest, Size])), error }
    } catch {
      return null
    }
  }

  /**
   * Asks a manager to copy blobs from this node, and resolves once it has stored them. The manager
   * goes on after `signal` has ended the wait.
   *
   * @throws StreamRefusedError with the manager's reason, or the error of the connection.
   */
  async requestCopy(node: NodeId, blobs: readonly ImageBlob[], signal: AbortSignal): Promise<void> {
    const params = { blobs: blobs.map(blobName).join('.') }
    ;(await this.#deps.streams.open(node, blobServices.copy, params, signal)).destroy()
  }

  /** Whether a manager responds that it has the blobs of all images. */
  isComplete(node: NodeId, signal: AbortSignal): Promise<boolean> {
    return this.#open(node, blobServices.complete, {}, signal).then(
      (stream) => Boolean(stream.destroy()),
      () => false,
    )
  }

  async #openAny(
    blob: ImageBlob,
    sources: readonly NodeView[],
    signal: AbortSignal,
    range: { readonly offset: string; readonly size?: string },
  ): Promise<{ readonly source: NodeView; readonly stream: Duplex }> {
    const { clock, random } = this.#deps
    const deadlineMs = clock.monotonicMs() + (range.size ? resumeTimeoutMs : busyTimeoutMs)
    const rankOf = ({ id }: NodeView): number => this.#failedAtMs.get(id) ?? 0
    const remaining = new Set(shuffled(sources, random).sort((a, b) => rankOf(a) - rankOf(b)))
    const reasons = new Map<string, string>()

    for (let round = 0; remaining.size > 0 && clock.monotonicMs() < deadlineMs; round++) {
      if (round > 0) await sleep(clock, jitterMs(backoffMs(round, 50, 2000), random), signal)
      for (const source of remaining) {
        try {
          const params = { blobs: blobName(blob), ...range }
          return { source, stream: await this.#open(source.id, blobServices.read, params, signal) }
        } catch (error) {
          signal.throwIfAborted()
          reasons.set(source.name, describeFault(error))
          const isRefused = error instanceof StreamRefusedError
          if (!isRefused) this.#failedAtMs.set(source.id, clock.monotonicMs())
          if (isRefused && error.code === 'absent') remaining.delete(source)
        }
      }
    }

    const details = [...reasons].map(([name, reason]) => `${name}: ${reason}`).join('; ')
    const what = `no manager provides the blob ${blob.Digest.slice(0, 19)}`
    throw imageFault('image/unavailable', details === '' ? what : `${what} (${details})`)
  }

  /** Opens a stream to a blob service of a node. The timeout covers only the opening. */
  #open(
    node: NodeId,
    service: string,
    params: Readonly<Record<string, string>>,
    signal: AbortSignal,
  ): Promise<Duplex> {
    const { streams, clock } = this.#deps
    const open = (bounded: AbortSignal) => streams.open(node, service, params, bounded)
    return withDeadline(clock, responseTimeoutMs, open, signal)
  }
}

/** The most streams in a row that may bring no data. */
const maxEmptyParts = 3

/**
 * Yields a compressed blob from one or more streams. The reader checks the whole against its digest.
 *
 * @param current - Reads the stream that was opened last.
 * @param resume - Opens a stream with the rest.
 */
async function* joinParts(
  current: () => AsyncIterable<Buffer>,
  resume: (offset: number, size: number) => Promise<void>,
): AsyncGenerator<Buffer> {
  const lineBytes = sizeLine(0).length
  let head = Buffer.alloc(0)
  let offset = 0
  /** The size of the compressed blob, or zero until the sender has stated it. */
  let size = 0

  for (let emptyParts = 0; emptyParts < maxEmptyParts; emptyParts++) {
    try {
      for await (let chunk of current()) {
        if (head.length < lineBytes) {
          head = Buffer.concat([head, chunk])
          if (head.length < lineBytes) continue
          size = Number(/^(\d{15})\n/.exec(head.toString('latin1', 0, lineBytes))?.[1] ?? 0)
          if (size === 0) break
          chunk = head.subarray(lineBytes)
        }
        if (chunk.length === 0) continue
        offset += chunk.length
        emptyParts = 0
        yield chunk
      }
    } catch (error) {
      if (size === 0) throw error
    }

    if (size === 0) throw new Error('the sender did not state the size of the blob')
    if (offset >= size) return
    await resume(offset, size)
  }
}
