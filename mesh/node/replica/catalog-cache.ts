import * as z from 'zod'
import type { Disk } from '../../base/disk.ts'
import type { Log } from '../../base/log.ts'
import { errorMessage, MeshError } from '../../base/mesh-error.ts'
import type { CatalogDelta } from '../../catalog/types.ts'
import { EncryptedFile } from '../../storage/encrypted-file.ts'
import { decodeJson, encodeJson, isRefused } from '../../wire/frames.ts'
import { storedObject } from '../../wire/transaction.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'

/**
 * Delay from a change of the catalog to its save. All changes within this time are saved in one
 * write.
 */
const saveDelayMs = 2000
const retryDelayMs = 10_000
const maxBytes = 128 * 1024 * 1024
const objectsPerChunk = 256

const cacheFile = z.object({
  version: z.literal(1),
  index: z.int().nonnegative(),
  objects: z.array(storedObject),
})

/**
 * Returns the encrypted file that holds the saved catalog. The path and the purpose are part of the
 * disk format.
 */
const fileOf = (disk: Disk): EncryptedFile =>
  new EncryptedFile({ disk, path: 'table.sealed', purpose: 'service table', maxBytes })

/** Returns the saved catalog as a reset delta, or null if it is absent or unreadable. */
export async function loadCatalogCache(disk: Disk, log: Log): Promise<CatalogDelta | null> {
  try {
    const bytes = await fileOf(disk).load()
    const cached = bytes === null ? null : decodeJson(cacheFile, bytes)
    if (cached === null) return null
    if (isRefused(cached)) throw new MeshError({ code: 'storage/corrupt', what: cached.refused })
    return { index: cached.index, reset: true, upserts: cached.objects, removals: [] }
  } catch (error) {
    if (!(error instanceof MeshError)) throw error
    // The cache is optional. A manager sends everything again.
    log.warn({ fault: error.fault }, 'the saved catalog cannot be read')
    return null
  }
}

/** Deletes the saved catalog, if there is one. */
export const removeCatalogCache = (disk: Disk): Promise<void> => fileOf(disk).remove()

export interface CatalogCacheDeps extends Pick<MeshNodeDeps, 'disk' | 'clock' | 'log'> {
  readonly snapshot: () => CatalogDelta
}

/**
 * Saves a worker's catalog projection to an encrypted file, so that the worker can route after a
 * restart without any manager. Managers use their Raft log instead.
 */
export class CatalogCache {
  readonly #deps: CatalogCacheDeps
  readonly #file: EncryptedFile
  #cancel: (() => void) | null = null
  #saving: Promise<void> = Promise.resolve()
  #isSaveQueued = false
  #isFailing = false
  #isStopped = false

  constructor(deps: CatalogCacheDeps) {
    this.#deps = deps
    this.#file = fileOf(deps.disk)
  }

  scheduleSave(delayMs = saveDelayMs): void {
    if (this.#cancel !== null || this.#isStopped) return
    this.#cancel = this.#deps.clock.after(delayMs, () => {
      this.#cancel = null
      this.#save()
    })
  }

  /** Saves pending changes, and waits for the write. */
  async stop(): Promise<void> {
    this.#isStopped = true
    this.#cancel?.()
    if (this.#cancel !== null) this.#save()
    await this.#saving
  }

  #save(): void {
    const { log, snapshot } = this.#deps
    if (this.#isSaveQueued) return
    this.#isSaveQueued = true
    this.#saving = this.#saving
      .then(() => {
        this.#isSaveQueued = false
        return this.#file.save(encodeChunks(snapshot()))
      })
      .then((isSaved) => {
        this.#isFailing = false
        if (!isSaved) log.error({ maxBytes }, 'the catalog is too large to be saved')
      })
      .catch((error: unknown) => {
        if (!this.#isFailing) log.warn({ reason: errorMessage(error) }, 'saving the catalog failed')
        this.#isFailing = true
        this.scheduleSave(retryDelayMs)
      })
  }
}

/**
 * Encodes the `cacheFile` format in chunks, so that a large catalog does not block the event loop.
 */
function* encodeChunks({ index, upserts }: CatalogDelta): Generator<Uint8Array> {
  const encoder = new TextEncoder()
  yield encoder.encode(`{"version":1,"index":${index},"objects":[`)
  for (let at = 0; at < upserts.length; at += objectsPerChunk) {
    if (at > 0) yield encoder.encode(',')
    yield encodeJson(upserts.slice(at, at + objectsPerChunk)).subarray(1, -1)
  }
  yield encoder.encode(']}')
}
