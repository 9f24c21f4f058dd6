import type { NodeId } from '#mesh/base/ids.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  isNeeded,
  isOwnImage,
  planCleanup,
  type CleanupLimits,
  type CleanupStep,
  type EngineImage,
  type ImageUser,
  type UnusedImage,
} from '#model/disk/cleanup.ts'
import { neededImageKeys } from '#model/disk/needed-images.ts'
import type { NodeCleanup } from '#model/responses/extensions.ts'
import { endedAtMs, taskById } from '#model/task.ts'
import { lastTasksOfIdleServices, sleepersWithoutContainer } from '#model/traffic/sleep.ts'
import { isUnreachable } from '../containers/engine-fault.ts'
import type { EngineStorage, StoredContainer } from './engine-storage.ts'
import type { PulledImages } from './pulled-images.ts'

export interface EngineCleanerDeps extends DriverDeps {
  readonly node: NodeId
  readonly storage: Pick<EngineStorage, 'images' | 'containers'>
  readonly pulled: PulledImages
  /** Removes a task's container with its anonymous volumes, as the end of its history would. */
  readonly removeContainer: (id: string) => Promise<void>
  /**
   * Returns the catalog, or null while it may be incomplete, because every image would then look
   * unused.
   */
  readonly catalog: () => CatalogReader | null
  /** Each cleanup calls it for every sleeping service whose last container on this node is gone. */
  readonly onSleeperLost: (serviceId: string) => void
}

/** What one cleanup is to do. */
export interface CleanupOrder extends CleanupLimits {
  /**
   * Whether the disk is still short of space. It is asked before each removal that is not due by
   * age, because images share layers.
   */
  readonly isShort: () => Promise<boolean>
  readonly isDryRun?: boolean
  readonly signal: AbortSignal
}

/** What a cleanup removed, and its first failure. */
export type CleanupResult = Omit<NodeCleanup, 'ReclaimedBytes'>

/** Removes the pulled images that nothing needs, and the containers of ended tasks. */
export class EngineCleaner {
  readonly #deps: EngineCleanerDeps

  constructor(deps: EngineCleanerDeps) {
    this.#deps = deps
  }

  /**
   * Runs one cleanup. A removal that the engine refuses does not end it.
   *
   * @returns Null if the node does not know yet what it needs.
   * @throws MeshError with an `EngineFault` if the engine does not respond, or lists nothing.
   */
  async clean(order: CleanupOrder): Promise<CleanupResult | null> {
    const steps = await this.#plan(order)
    if (steps === null) return null
    const done: CleanupStep[] = []
    let failure: string | undefined
    for (const step of steps) {
      if (order.signal.aborted || !(step.isExpired || (await order.isShort()))) break
      try {
        if (order.isDryRun === true || (await this.#perform(step))) done.push(step)
      } catch (error) {
        if (isUnreachable(error)) throw error
        failure ??= `cannot remove ${step.kind} ${nameOf(step)}: ${describeFault(error)}`
      }
    }
    await this.#deps.pulled.save().catch((error: Error) => (failure ??= error.message))
    return {
      Images: done.flatMap((step) =>
        step.kind === 'image' ? { Name: nameOf(step), Size: step.image.sizeBytes } : [],
      ),
      Containers: done.filter(({ kind }) => kind === 'container').map(nameOf),
      ...(failure !== undefined && { Error: failure }),
    }
  }

  /**
   * Returns the removals of a cleanup, or null without a current catalog. It also updates the list
   * of pulled images from the engine and the catalog.
   */
  async #plan(limits: CleanupLimits): Promise<CleanupStep[] | null> {
    const { storage, pulled, node, clock } = this.#deps
    const entries = pulled.list()
    const listed = entries.length === 0 ? [] : await storage.images()
    const containers = await storage.containers()
    const catalog = this.#deps.catalog()
    if (catalog === null) return null

    const existing = new Set(containers.map(({ taskId }) => taskId))
    for (const id of sleepersWithoutContainer(catalog, node, existing)) this.#deps.onSleeperLost(id)

    // Find the pulled images that nothing needs, and note since when.
    const images = new Map(listed.map((image) => [image.id, image]))
    const running = new Set(containers.flatMap((one) => (one.isRunning ? one.imageId : [])))
    const needed = neededImageKeys(catalog, node)
    const nowMs = clock.nowMs()
    const unused: UnusedImage[] = []
    for (const entry of entries) {
      const image = images.get(entry.id)
      if (image === undefined) pulled.update(entry, null)
      else if (running.has(image.id) || isNeeded(image, needed) || !isOwnImage(image, entry)) {
        pulled.update(entry, { ...entry, unusedSinceMs: null })
      } else {
        // The clock may have been set back.
        const unusedSinceMs = Math.min(entry.unusedSinceMs ?? nowMs, nowMs)
        pulled.update(entry, { ...entry, unusedSinceMs })
        unused.push({ ...image, unusedSinceMs })
      }
    }

    // The last containers of a stopped or sleeping service stay.
    const spared = new Set(lastTasksOfIdleServices(catalog, node).map(({ id }) => id))
    const users = containers.map((container) =>
      spared.has(container.taskId)
        ? { ...container, endedAtMs: null }
        : userOf(container, catalog, node),
    )
    return planCleanup(unused, users, limits, nowMs)
  }

  async #perform(step: CleanupStep): Promise<boolean> {
    const { pulled, removeContainer, log } = this.#deps
    if (step.kind === 'container') await removeContainer(step.container.id)
    else if (!(await pulled.remove(step.image.id, (image) => this.#isNeeded(image)))) return false
    const what = step.kind === 'image' ? 'an unused image' : 'the container of an ended task'
    log.info({ [step.kind]: nameOf(step) }, `removed ${what}`)
    return true
  }

  #isNeeded(image: EngineImage): boolean {
    const catalog = this.#deps.catalog()
    return catalog === null || isNeeded(image, neededImageKeys(catalog, this.#deps.node))
  }
}

function userOf(container: StoredContainer, catalog: CatalogReader, node: NodeId): ImageUser {
  const task = taskById(catalog, container.taskId)
  return { ...container, endedAtMs: task?.node === node && task.hasEnded ? endedAtMs(task) : null }
}

const nameOf = (step: CleanupStep): string =>
  step.kind === 'container' ? step.container.name : (step.image.names[0] ?? step.image.id)
