import * as z from 'zod'
import type { Disk } from '#mesh/base/disk.ts'
import { SerialQueue } from '#mesh/base/fifo.ts'
import { tryParseJson } from '#mesh/base/json.ts'
import type { Log } from '#mesh/base/log.ts'
import { describeFault, errorMessage } from '#mesh/base/mesh-error.ts'
import { isOwnImage, namesFromPull, type EngineImage } from '#model/disk/cleanup.ts'
import type { PulledImage } from '#model/disk/cleanup.ts'
import { imageName } from '#model/formats/image-reference.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { PullTracker } from '../containers/docker/images.ts'
import type { EngineStorage } from './engine-storage.ts'

const path = 'pulled-images.json'
/**
 * Most entries in the list of pulled images. Beyond this, the oldest entry is dropped, and its
 * image stays.
 */
const maxEntries = 10_000

const fileSchema: z.ZodType<PulledImage[]> = z.array(
  z.object({ id: z.string(), names: z.array(z.string()), unusedSinceMs: z.number().nullable() }),
)

export interface PulledImagesDeps {
  readonly storage: Pick<EngineStorage, 'image' | 'removeImage'>
  /** The data directory. */
  readonly disk: Pick<Disk, 'read' | 'replace'>
  readonly log: Log
}

/** The saved list of the images that this node pulled. No other image is ever removed. */
export class PulledImages implements PullTracker {
  /** Called after a pull that changed the list, or that failed for lack of space. */
  onPull: (outcome: 'pulled' | 'no-space') => void = () => {}
  readonly #deps: PulledImagesDeps
  readonly #entries: Map<string, PulledImage>
  readonly #saves = new SerialQueue()
  #isSaved = true
  #removal: Promise<unknown> = Promise.resolve()

  private constructor(deps: PulledImagesDeps, entries: readonly PulledImage[]) {
    this.#deps = deps
    this.#entries = new Map(entries.map((entry) => [entry.id, entry]))
  }

  /** Reads the list. A damaged one counts as empty. */
  static async open(deps: PulledImagesDeps): Promise<PulledImages> {
    const bytes = await deps.disk.read(path)
    const entries = fileSchema.safeParse(bytes ? tryParseJson(Buffer.from(bytes).toString()) : [])
    if (!entries.success) {
      deps.log.warn(
        { path },
        'the list of pulled images is damaged; its images will not be removed',
      )
    }
    return new PulledImages(deps, entries.data ?? [])
  }

  /** Lists the pulled images, in the order of their first pull. */
  list(): readonly PulledImage[] {
    return [...this.#entries.values()]
  }

  /** Finds an image by the digest in `reference`, also under the name of a pushed image. */
  idOf(reference: string): string | undefined {
    const [, digest] = reference.split('@')
    if (digest === undefined) return undefined
    const hasDigest = ({ id, names }: PulledImage): boolean =>
      id === digest || names.some((name) => name.endsWith(`@${digest}`))
    return this.list().find(hasDigest)?.id
  }

  async afterRemoval(): Promise<void> {
    await this.#removal
  }

  async track(reference: string, localId: string | null, pull: () => Promise<void>): Promise<void> {
    const { storage, log } = this.#deps
    const isOwnTag =
      localId === null || this.#entries.get(localId)?.names.includes(imageName(reference)) === true
    try {
      await pull()
    } catch (error) {
      if (/no space left on device/i.test(describeFault(error))) this.onPull('no-space')
      throw error
    }
    const image = await storage.image(imageName(reference)).catch((error: unknown) => {
      log.warn({ image: reference, reason: describeFault(error) }, 'cannot record a pulled image')
      return null
    })
    if (image === null || (image.id === localId && !isOwnTag)) return
    this.#record(image, namesFromPull(reference, image, isOwnTag))
  }

  /** Replaces an entry of `list`, or drops it (null), unless a pull has replaced it since. */
  update(entry: PulledImage, next: PulledImage | null): void {
    if (this.#entries.get(entry.id) !== entry || jsonEqual(entry, next)) return
    if (next === null) this.#entries.delete(entry.id)
    else this.#entries.set(entry.id, next)
    this.#isSaved = false
  }

  /**
   * Removes an image from the engine, if it still has only names from this node's pulls.
   *
   * @param isNeeded - Called last. A task that arrives after it waits, and then pulls again.
   * @returns Whether it was removed.
   * @throws MeshError with an `EngineFault`.
   */
  async remove(id: string, isNeeded: (image: EngineImage) => boolean): Promise<boolean> {
    const { storage } = this.#deps
    const image = await storage.image(id)
    const entry = this.#entries.get(id)
    if (!image || !entry || !isOwnImage(image, entry) || isNeeded(image)) return false
    const removal = storage.removeImage(image)
    this.#removal = removal.catch(() => {})
    // The engine only takes the names from an image on which a user's image is built.
    if (!(await removal) || (await storage.image(id)) !== null) return false
    this.update(entry, null)
    return true
  }

  /**
   * Writes the list if it has changed.
   *
   * @throws Error if the disk fails.
   */
  save(): Promise<void> {
    return this.#saves.run(async () => {
      if (this.#isSaved) return
      this.#isSaved = true
      await this.#deps.disk
        .replace(path, Buffer.from(JSON.stringify(this.list())))
        .catch((error) => {
          this.#isSaved = false
          throw new Error(`cannot save ${path}: ${errorMessage(error)}`, { cause: error })
        })
    })
  }

  #record({ id, names: current }: EngineImage, added: readonly string[]): void {
    const former = this.#entries.get(id)
    const names = current.filter((name) => added.includes(name) || former?.names.includes(name))
    const entry = { id, names, unusedSinceMs: null }
    // Also an equal entry is replaced, so that a cleanup with an older listing leaves it alone.
    this.#entries.set(id, entry)
    if (jsonEqual(former, entry)) return
    const [oldest = ''] = this.#entries.keys()
    if (this.#entries.size > maxEntries) this.#entries.delete(oldest)
    this.#isSaved = false
    // The task does not wait for the disk. The next cleanup repeats a failed write, and reports it.
    this.save().catch(() => {})
    this.onPull('pulled')
  }
}
