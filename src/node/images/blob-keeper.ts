import { backoffMs } from '#mesh/base/backoff.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { ImageBlob } from '#model/images/image.ts'
import { isBlobExpired, planImageCollection, wantedBlobsOf } from '#model/images/retention.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { Controller } from '#platform/runtime/controller.ts'
import type { ClusterBlobs } from './cluster-blobs.ts'

interface BlobKeeperDeps extends DriverDeps {
  readonly node: Pick<MeshNode, 'self' | 'role' | 'leader' | 'barrier' | 'propose' | 'watchCatalog'>
  readonly view: () => ClusterView
}

const spec = { name: 'the blob store', kinds: ['image'], resyncMs: 10_000, minIntervalMs: 200 }
/**
 * Upper bound of the back-off after a failed copy of missing blobs. A copy that fails for lack of
 * space has written much by then, so it is repeated rarely.
 */
const maxRepairDelayMs = 900_000
const searchPeriodMs = 300_000
const verifyPeriodMs = 7 * 24 * 3_600_000
const minFreeShare = 0.15

/**
 * Makes a node's blob store match the catalog. A manager removes what no image needs, copies what it
 * lacks, and verifies each blob once a week. A former manager keeps its blobs until they are copied.
 */
export class BlobKeeper implements AsyncDisposable {
  readonly #blobs: ClusterBlobs
  readonly #deps: BlobKeeperDeps
  readonly #controller: Controller
  /**
   * When the last image that had a blob was removed, by the blob's digest. It is infinite while an
   * image has the blob.
   */
  readonly #releasedAtMs = new Map<string, number>()
  /** The catalog's list of images at the last pass. It is the same object until an image changes. */
  #images: unknown
  #passCount = 0
  #repairFailures = 0
  #nextRepairMs = 0
  #nextSearchMs = 0

  constructor(blobs: ClusterBlobs, deps: BlobKeeperDeps) {
    this.#blobs = blobs
    this.#deps = deps
    this.#controller = new Controller({ ...spec, pass: () => this.#pass() }, deps)
  }

  /** Resolves at the end of a pass that began after this call. */
  run(): Promise<void> {
    return this.#controller.run()
  }

  /** Stops the keeper and disposes the `ClusterBlobs`, which ends the transfers of the current pass. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#controller[Symbol.dispose]()
    this.#blobs[Symbol.dispose]()
    await this.run()
  }

  async #pass(): Promise<void> {
    const { store, usedAtMs } = this.#blobs
    const images = this.#deps.view().catalog.list('image')
    if (images !== this.#images) this.#nextRepairMs = 0
    this.#images = images
    this.#passCount++

    await store.removePartials()
    const sizes = await store.list()
    for (const times of [usedAtMs, this.#releasedAtMs]) {
      for (const digest of times.keys()) if (!sizes.has(digest)) times.delete(digest)
    }

    const stored = Array.from(sizes, ([Digest, Size]) => ({ Digest, Size }))
    if (this.#deps.node.role !== 'manager') return this.#handOver(stored)
    if (stored.length === 0 && this.#wanted().length === 0) return
    // Without a quorum nothing is removed, but the copies matter all the more.
    await this.#collect(stored).catch((error: unknown) => this.#controller.report(error))
    const wanted = this.#wanted()
    await this.#repair(wanted.filter(({ Digest }) => !sizes.has(Digest)))
    await this.#verify(wanted[this.#passCount % wanted.length])
  }

  #wanted(): ImageBlob[] {
    return wantedBlobsOf(this.#deps.view().catalog)
  }

  async #collect(stored: readonly ImageBlob[]): Promise<void> {
    const { node, view, clock, log } = this.#deps
    const { store, usedAtMs } = this.#blobs
    const { freeBytes, totalBytes } = await store.space()
    // A catalog that is behind lacks the newest images, whose blobs would look unreferenced.
    await node.barrier()
    if (node.role !== 'manager') return

    const state = { nowMs: clock.nowMs(), isShortOfSpace: freeBytes < totalBytes * minFreeShare }
    const wanted = new Set(this.#wanted().map(({ Digest }) => Digest))
    if (node.leader().isSelf || state.isShortOfSpace) {
      const changes = planImageCollection(view().catalog, state)
      if (changes.length > 0) await node.propose(changes)
    }

    for (const [digest, atMs] of this.#releasedAtMs) {
      this.#releasedAtMs.set(digest, Math.min(atMs, state.nowMs))
    }
    for (const digest of wanted) this.#releasedAtMs.set(digest, Infinity)

    for (const blob of stored.filter(({ Digest }) => !wanted.has(Digest))) {
      const writtenAtMs = (await store.checkedAtMs(blob)) ?? 0
      const unreferenced = {
        usedAtMs: Math.max(Math.floor(writtenAtMs), usedAtMs.get(blob.Digest) ?? 0),
        releasedAtMs: this.#releasedAtMs.get(blob.Digest),
      }
      if (!isBlobExpired(unreferenced, state)) continue
      log.debug({ digest: blob.Digest }, 'removing an unused blob')
      await store.remove(blob)
    }
  }

  async #repair(missing: readonly ImageBlob[]): Promise<void> {
    const { view, clock, log } = this.#deps
    if (missing.length === 0 || clock.monotonicMs() < this.#nextRepairMs) return

    const digests = missing.map(({ Digest }) => Digest)
    let located = await this.#blobs.locate(digests)
    if (located.size < digests.length && clock.monotonicMs() >= this.#nextSearchMs) {
      // A manager may have been demoted before its successor had the blobs.
      located = await this.#blobs.locate(digests, nodesOf(view().catalog))
      if (located.size < digests.length) this.#nextSearchMs = clock.monotonicMs() + searchPeriodMs
    }

    let failure: unknown = null
    for (const blob of missing) {
      const holders = located.get(blob.Digest)?.holders ?? []
      if (holders.length === 0 || isFault(failure, 'image/no-space')) continue
      await this.#blobs.copy([{ ...blob, holders }]).catch((error: unknown) => (failure = error))
      this.#blobs.signal.throwIfAborted()
    }

    if (failure === null) return void (this.#repairFailures = 0)
    log.warn({ reason: describeFault(failure) }, 'cannot copy the blobs of pushed images')
    const delayMs = backoffMs(this.#repairFailures++, spec.resyncMs, maxRepairDelayMs)
    this.#nextRepairMs = clock.monotonicMs() + delayMs
  }

  async #verify(blob: ImageBlob | undefined): Promise<void> {
    const { store, signal } = this.#blobs
    const checkedAtMs = blob && (await store.checkedAtMs(blob))
    if (blob && checkedAtMs && this.#deps.clock.nowMs() - checkedAtMs >= verifyPeriodMs) {
      await store.verify(blob, signal)
    }
  }

  async #handOver(stored: readonly ImageBlob[]): Promise<void> {
    const { node, view, log } = this.#deps
    // A promoted node gets blobs before it has taken its role.
    const isWorker = (): boolean => nodeById(view().catalog, node.self)?.role === 'worker'
    if (stored.length === 0 || !isWorker()) return
    const { peers, store, signal, otherManagers: managers } = this.#blobs
    const complete = await Promise.all(managers.map(({ id }) => peers.isComplete(id, signal)))
    if (complete.filter(Boolean).length <= managers.length / 2) return
    log.info({}, 'removing the pushed images, which the managers now have')
    for (const blob of stored) if (isWorker()) await store.remove(blob)
  }
}
