import { sleep } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault, withRemedy } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import type { Mount } from '#model/container-spec.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { namedRemedy } from '#model/remedies.ts'
import { serviceById } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import { explainForeignWriter, isNewToVolume } from '#model/volumes/foreign-writers.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { maxVolumeNameLength } from '#model/volumes/mounts.ts'
import {
  findDataFault,
  isHeld,
  volumesNamed,
  volumesOfTask,
  volumeView,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { formatNodeError } from '#model/node-errors.ts'
import type { DataCheck, TaskVolumes } from '../agent/task-data.ts'
import { markForDating } from './copy-times.ts'
import { HomeSetup, writtenPathsIn } from './home-setup.ts'
import type { LocalVolumes } from './local-volumes.ts'
import { maxUnknownVolumes, VolumeScanner } from './volume-scanner.ts'

/** What a `VolumeKeeper` reads, and where it publishes. */
export interface VolumeKeeperDeps extends DriverDeps {
  readonly node: NodeId
  readonly volumes: LocalVolumes
  readonly catalog: () => CatalogReader
  /** Publishes a record, or withdraws it (null). Returns why it was refused, or null. */
  readonly publish: (key: RecordKey, value: Json | null) => string | null
}

/** The record of a volume, or why it could not be read or set up. */
type Inspection = { readonly record: VolumeRecord } | { readonly error: string }

const retryMs = 2_000
/**
 * The rounds in which a volume is inspected for its first data, after a task has found it empty. They get
 * rarer, because the tasks of a large stack take long to start.
 */
const firstLookRounds = [1, 2, 4, 8, 15]

/**
 * Publishes the records of this node's volumes, answers surveys, and writes the marker of a volume
 * whose home this node becomes. The agent asks it before it creates or starts a container.
 */
export class VolumeKeeper implements TaskVolumes {
  readonly #deps: VolumeKeeperDeps
  readonly #published = new Map<string, VolumeRecord>()
  /** The latest inspection of each name that has one in progress. They run one after the other. */
  readonly #running = new Map<string, Promise<Inspection>>()
  readonly #queued = new Set<string>()
  readonly #errors = new Map<string, string>()
  /** By name: in how many rounds of `retryMs` a volume without an error is inspected again. */
  readonly #looksLeft = new Map<string, readonly number[]>()
  readonly #closed = new AbortController()
  /**
   * The catalog's volumes at the last `follow`. Null until the catalog is current, because a saved
   * catalog could name a setup that has long ended.
   */
  #known: readonly StoredObject[] | null = null
  #unwatch = (): void => {}
  #isRetryDue = false
  readonly #setup: HomeSetup
  readonly #scanner: VolumeScanner

  constructor(deps: VolumeKeeperDeps) {
    const { signal } = this.#closed
    this.#deps = deps
    this.#setup = new HomeSetup({ ...deps, signal })
    this.#scanner = new VolumeScanner({
      ...deps,
      signal,
      publishedNames: () => this.#published.keys(),
      concernsNode: (name) => this.#concernsNode(name),
      inspect: async (name) => this.#running.has(name) || this.#enqueue(name),
    })
  }

  start(): void {
    this.#unwatch = this.#deps.volumes.watch((name) =>
      name === null ? this.#scanner.wake() : this.refresh(name),
    )
    void this.#scanner.run()
  }

  close(): void {
    this.#closed.abort()
    this.#unwatch()
  }

  follow(): void {
    const before = this.#known
    const after = this.#deps.catalog().list('volume')
    if (before === after) return
    this.#known = after
    const changed = new Set(before).symmetricDifference(new Set(after))
    for (const { name } of [...changed].map(volumeView)) {
      // The engine has no event for a folder, and any node may have one.
      const mayExist = this.#published.has(name) || isKeptFolder(name)
      if (mayExist || this.#concernsNode(name)) this.refresh(name)
    }
  }

  check(task: TaskView): DataCheck {
    const volumes = this.#volumesOf(task)
    if (volumes.some(({ home }) => home !== this.#deps.node)) return { kind: 'stop' }
    const isPending = volumes.some((volume) => isHeld(volume) || volume.body.Setup !== undefined)
    return isPending ? { kind: 'wait', reason: '' } : { kind: 'ready', isEmpty: false }
  }

  async prepare(task: TaskView, mounts: readonly Mount[]): Promise<DataCheck> {
    let isEmpty = false
    for (const volume of this.#volumesOf(task)) {
      const mount = mounts.find(({ Type, Source }) => Type === 'volume' && Source === volume.name)
      const result = await this.#enqueue(volume.name, mount)
      if ('error' in result) {
        return { kind: 'wait', reason: `cannot prepare volume ${volume.name}: ${result.error}` }
      }
      if (volume.body.Setup !== undefined || isHeld(volume)) return { kind: 'wait', reason: '' }
      const fault = findDataFault(volume, result.record)
      if (fault !== null) return { kind: 'wait', reason: formatNodeError(fault) }
      const reason = await this.#findObstacle(task, mounts, volume, result.record).catch(
        (error: unknown) => `cannot prepare volume ${volume.name}: ${describeFault(error)}`,
      )
      if (reason !== null) return { kind: 'wait', reason }
      if (!result.record.hasData) this.#looksLeft.set(volume.name, firstLookRounds)
      isEmpty ||= !result.record.hasData
    }
    void this.#inspectAgain()
    const check = this.check(task)
    return check.kind === 'ready' ? { kind: 'ready', isEmpty } : check
  }

  /**
   * Returns why a task must not write to a volume yet, or null: a part of its folder is not mounted,
   * or it is the first task of its service, and another container writes there.
   */
  async #findObstacle(
    { serviceId }: TaskView,
    mounts: readonly Mount[],
    volume: VolumeView,
    { device }: VolumeRecord,
  ): Promise<string | null> {
    const { volumes, catalog } = this.#deps
    const service = serviceById(catalog(), serviceId)
    for (const source of writtenPathsIn(volume.name, mounts)) {
      if (source !== volume.name && (await volumes.lacksPart(volume.name, source))) {
        const text = `${source} is empty, and is not the folder that had its data`
        return formatNodeError({ text, remedy: namedRemedy('mountDisk', volume.name) })
      }
      if (!isNewToVolume(volume, serviceId)) continue
      const cause = explainForeignWriter(
        await volumes.foreignWritersOf(source, device),
        source,
        service,
      )
      if (cause !== null) return withRemedy(cause.reason, cause.hint)
    }
    return null
  }

  /** Inspects a volume again, because its data or its marker has changed. */
  refresh(name: string): void {
    if (name.length <= maxVolumeNameLength && !this.#queued.has(name)) void this.#enqueue(name)
  }

  #volumesOf(task: TaskView): VolumeView[] {
    return volumesOfTask(this.#deps.catalog(), task).filter(({ body }) => body.IsShared !== true)
  }

  /** Whether the leader needs a record even if this node has no such volume. */
  #concernsNode(name: string): boolean {
    const { catalog, node } = this.#deps
    return volumesNamed(catalog(), name).some(
      ({ home, body }) =>
        home === null || home === node || body.ForcedRecovery?.Destination === node,
    )
  }

  async #inspectAgain(): Promise<void> {
    if (this.#isRetryDue || this.#errors.size + this.#looksLeft.size === 0) return
    const { signal } = this.#closed
    this.#isRetryDue = true
    await sleep(this.#deps.clock, retryMs, signal)
    this.#isRetryDue = false
    if (signal.aborted) return
    for (const name of this.#errors.keys()) this.refresh(name)
    for (const [name, rounds] of this.#looksLeft) {
      const later = rounds.map((it) => it - 1).filter((it) => it > 0)
      if (later.length > 0) this.#looksLeft.set(name, later)
      else this.#looksLeft.delete(name)
      if (later.length < rounds.length) this.refresh(name)
    }
    void this.#inspectAgain()
  }

  /**
   * Inspects a volume, after any inspection of it that is in progress.
   *
   * @param mount - Allows the volume to be created, if its setup is pending.
   */
  #enqueue(name: string, mount?: Mount): Promise<Inspection> {
    const previous = this.#running.get(name)
    this.#queued.add(name)
    const inspection = Promise.resolve(previous).then(async () => {
      this.#queued.delete(name)
      const result = await this.#inspect(name, mount)
      if (this.#running.get(name) === inspection) this.#running.delete(name)
      void this.#inspectAgain()
      return result
    })
    this.#running.set(name, inspection)
    return inspection
  }

  async #inspect(name: string, mount: Mount | undefined): Promise<Inspection> {
    const { catalog, volumes, node, log } = this.#deps
    // The objects are read first, so that an answer is never older than its survey.
    const named = volumesNamed(catalog(), name)
    const surveyed = named.filter(({ home }) => home === null)
    const own = this.#known === null ? undefined : named.find(({ home }) => home === node)
    try {
      let record = await volumes.look(name, (isKeptFolder(name) ? named : surveyed)[0]?.body.Device)
      if (own !== undefined && own.body.Transfer === undefined) {
        record = await this.#setup.apply(own, record, mount)
        // No event tells that a disk has been mounted.
        if (record.isOtherFolder === true) this.#looksLeft.set(name, [1])
        else if (record.hasData) this.#looksLeft.delete(name)
      }
      this.#errors.delete(name)
      const surveys = surveyed.map(({ id }) => id)
      const marked = markForDating(named, node, record)
      this.#publish(name, surveys.length > 0 ? { ...marked, surveys } : marked)
      return { record }
    } catch (cause) {
      const error = describeFault(cause)
      if (this.#errors.get(name) !== error) {
        log.warn({ volume: name, reason: error }, 'cannot inspect or set up a volume')
      }
      this.#errors.set(name, error)
      return { error }
    }
  }

  #publish(name: string, found: VolumeRecord): void {
    const isNeeded = this.#concernsNode(name)
    const hasCapacity = this.#published.has(name) || this.#published.size < 2 * maxUnknownVolumes
    const record = isNeeded || (found.exists && hasCapacity) ? found : null
    if (this.#closed.signal.aborted || jsonEqual(this.#published.get(name) ?? null, record)) return
    const refusal = this.#deps.publish(`volume/${name}`, record as unknown as Json)
    if (refusal !== null) this.#errors.set(name, refusal)
    else if (record === null) this.#published.delete(name)
    else this.#published.set(name, record)
  }
}
