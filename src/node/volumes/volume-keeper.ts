import { sleep, withTimeout } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault, MeshError, withRemedy } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import type { Mount } from '#model/container-spec.ts'
import { cleanPath, containsPath } from '#model/formats/posix-path.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { namedRemedy } from '#model/remedies.ts'
import { serviceById, serviceByName } from '#model/service.ts'
import { tasksOfNode, type TaskView } from '#model/task.ts'
import { explainForeignWriter, isNewToVolume } from '#model/volumes/foreign-writers.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { maxVolumeNameLength, writtenSourcesOf } from '#model/volumes/mounts.ts'
import {
  findDataFault,
  isHeld,
  isOnSharedStorage,
  volumesNamed,
  volumesOf,
  volumesOfTask,
  volumeView,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { formatNodeError } from '#model/node-errors.ts'
import type { DataCheck, TaskVolumes } from '../agent/task-data.ts'
import { markForDating } from './copy-times.ts'
import type { LocalVolumes } from './local-volumes.ts'
import { mayBeNameForPath } from '#model/anonymous-volumes.ts'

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

/** Time between two scans of all volumes. A volume's files and disk change without an event. */
const scanPeriodMs = 30_000
/**
 * Time between two scans on a node without volumes, which scans only in case an event of the engine
 * was lost.
 */
const emptyScanPeriodMs = 300_000
/**
 * Most kept folders that a scan inspects. They take turns, so that the cost of a quiet node does not
 * grow with its sites. A task has its folders inspected before it starts.
 */
const maxFoldersPerScan = 5
const retryMs = 2_000
/** After a task has found a volume empty, it is inspected this many times more to see its first data. */
const maxFirstLooks = 15
/** Longest wait of a scan for one volume, whose disk may not respond. */
const maxInspectionWaitMs = 2_000
/**
 * Most volumes that a scan reports although the catalog does not know them. Tasks need the rest of
 * a node's records.
 */
const maxUnknownVolumes = 500

/** Lists the writable mounts of a volume, or of a kept folder and of the paths in it. */
const writtenPathsIn = (name: string, mounts: readonly Mount[]): string[] =>
  writtenSourcesOf(mounts)
    .map(cleanPath)
    .filter((source) => containsPath(name, source))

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
  /** By name: how many more times a volume without an error is inspected, `retryMs` apart. */
  readonly #looksLeft = new Map<string, number>()
  readonly #closed = new AbortController()
  /**
   * The catalog's volumes at the last `follow`. Null until the catalog is current, because a saved
   * catalog could name a setup that has long ended.
   */
  #known: readonly StoredObject[] | null = null
  #unwatch = (): void => {}
  #isRetryDue = false
  /** The kept folders whose turn comes in the next scans. Null until the first scan has seen them all. */
  #foldersDue: string[] | null = null
  /** Aborted when the next scan must not wait. */
  #scanPause = new AbortController()

  constructor(deps: VolumeKeeperDeps) {
    this.#deps = deps
  }

  start(): void {
    this.#unwatch = this.#deps.volumes.watch((name) =>
      name === null ? this.#scanPause.abort() : this.refresh(name),
    )
    void this.#scanRepeatedly()
  }

  close(): void {
    this.#closed.abort()
    this.#scanPause.abort()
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
      if (!result.record.hasData) this.#looksLeft.set(volume.name, maxFirstLooks)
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

  /** Lists the paths in a kept folder to which this node's tasks write through mounts of their own. */
  #partsOf({ id, name }: VolumeView): string[] {
    if (!isKeptFolder(name)) return []
    return tasksOfNode(this.#deps.catalog(), this.#deps.node)
      .filter(({ isRunnable, body }) => isRunnable && body.KeptVolumes?.includes(id))
      .flatMap(({ spec }) => writtenPathsIn(name, spec.settings.Mounts ?? []))
      .filter((path) => path !== name)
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

  async #scanRepeatedly(): Promise<void> {
    const { clock, log } = this.#deps
    const { signal } = this.#closed
    let scannedAtMs = -Infinity
    while (!signal.aborted) {
      let pauseMs = scanPeriodMs
      if (this.#scanPause.signal.aborted) scannedAtMs = -Infinity
      this.#scanPause = new AbortController()
      try {
        const hasVolumes = [...this.#published.keys()].some((name) => !isKeptFolder(name))
        if (hasVolumes || clock.monotonicMs() - scannedAtMs >= emptyScanPeriodMs) {
          await this.#scan()
          scannedAtMs = clock.monotonicMs()
        }
        await this.#scanFolders()
      } catch (error) {
        log.debug({ reason: describeFault(error) }, 'cannot list volumes')
        pauseMs = retryMs
      }
      await sleep(clock, pauseMs, this.#scanPause.signal)
    }
  }

  async #scan(): Promise<void> {
    const { volumes, catalog } = this.#deps
    const listed = (await volumes.list()).filter(({ length }) => length <= maxVolumeNameLength)
    const known = new Set(volumesOf(catalog()).map(({ name }) => name))
    const names = new Set([
      ...[...known].filter((name) => this.#concernsNode(name)),
      ...listed.filter((name) => known.has(name)),
      ...listed.filter((name) => !known.has(name)).slice(0, maxUnknownVolumes),
      ...this.#published.keys(),
    ])
    await this.#inspectEach([...names].filter((name) => !isKeptFolder(name)))
  }

  async #scanFolders(): Promise<void> {
    const { volumes, catalog } = this.#deps
    if (this.#foldersDue === null) {
      await this.#inspectEach(await volumes.listFolders())
      this.#foldersDue = []
      return
    }
    if (this.#foldersDue.length === 0) {
      const known = volumesOf(catalog()).map(({ name }) => name)
      this.#foldersDue = [...new Set([...known, ...this.#published.keys()])].filter(isKeptFolder)
    }
    await this.#inspectEach(this.#foldersDue.splice(0, maxFoldersPerScan))
  }

  async #inspectEach(names: readonly string[]): Promise<void> {
    const { clock } = this.#deps
    for (const name of names) {
      if (this.#running.has(name) || this.#closed.signal.aborted) continue
      await withTimeout(clock, maxInspectionWaitMs, this.#enqueue(name), () => null)
    }
  }

  async #inspectAgain(): Promise<void> {
    if (this.#isRetryDue || this.#errors.size + this.#looksLeft.size === 0) return
    const { signal } = this.#closed
    this.#isRetryDue = true
    await sleep(this.#deps.clock, retryMs, signal)
    this.#isRetryDue = false
    if (signal.aborted) return
    for (const name of this.#errors.keys()) this.refresh(name)
    for (const [name, count] of this.#looksLeft) {
      if (count > 1) this.#looksLeft.set(name, count - 1)
      else this.#looksLeft.delete(name)
      this.refresh(name)
    }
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
        if (own.body.Setup !== undefined || this.#hasLostMarker(own, record)) {
          record = await this.#setUp(own, record, mount)
        }
        record = await this.#confirm(own, record)
        // No event tells that a disk has been mounted.
        if (record.isOtherFolder === true) this.#looksLeft.set(name, 1)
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

  /**
   * Whether a folder that a service uses has outlived its marker, as after the engine's data root was
   * cleared. The marker of an unused folder may be missing because of `volume rm`.
   */
  #hasLostMarker({ name, body }: VolumeView, { hasData, marker }: VolumeRecord): boolean {
    if (!isKeptFolder(name) || !hasData || marker !== undefined || isOnSharedStorage(body)) {
      return false
    }
    return body.Services.some((service) => serviceByName(this.#deps.catalog(), service))
  }

  async #setUp(volume: VolumeView, found: VolumeRecord, mount?: Mount): Promise<VolumeRecord> {
    const { volumes, log, clock } = this.#deps
    const { id, name, epoch, body } = volume
    const isFolder = isKeptFolder(name)
    if (found.isOpaque === true && body.Setup === 'empty') {
      if (isFolder) return { ...found, exists: false }
      // Without a marker, only the absence of the volume shows the leader that it starts empty.
      if (!found.exists) return found
      const hint = `docker volume rm ${name} on this node`
      throw new MeshError({ code: 'engine/refused', reason: 'meshd cannot read its data', hint })
    }

    let record = (await this.#takeOver(volume, found)) ?? found
    if (!record.exists && mount !== undefined) {
      await volumes.create(mount)
      record = await volumes.look(name)
    }

    const { marker, isUnconfirmed = false } = record
    const isMarked = marker?.id === id && marker.epoch === epoch && !isUnconfirmed
    // A folder that is missing gets its marker too, so that the engine creates it or rejects the task.
    if (!(record.exists || isFolder) || record.isShared === true || isMarked) return record
    if (record.isOpaque === true) return record

    // The directory of `o=bind` belongs to the operator, so it is never renamed.
    if (body.Setup === 'empty' && record.device === undefined && !isFolder) {
      const directory = `replaced-${clock.nowMs()}`
      // Without data, this only replaces a link whose disk is gone.
      if (record.hasData || record.isOtherFolder) {
        await volumes.setAside(name, directory, this.#closed.signal)
      }
      if (record.hasData) {
        log.warn({ volume: name, directory }, 'set the data of a volume aside, to start empty')
      }
    }

    await volumes.mark(name, { id, epoch })
    log.info({ volume: name, epoch }, 'this node is now the home of a volume')
    return volumes.look(name)
  }

  /** Moves the files of a task's anonymous volume into the kept volume that the leader has given it since its start. */
  async #takeOver(volume: VolumeView, { marker }: VolumeRecord): Promise<VolumeRecord | null> {
    const { volumes, catalog, node, clock } = this.#deps
    const { id, name, epoch } = volume
    if (!mayBeNameForPath(name)) return null
    if (volume.body.Setup !== 'as-is' || (marker?.id === id && marker.epoch === epoch)) return null

    for (const { body } of tasksOfNode(catalog(), node)) {
      const mount = body.AnonymousVolumes?.find(({ Source }) => Source === name)
      const containerId = body.Status.ContainerStatus?.ContainerID
      if (mount === undefined || !containerId) continue
      await volumes.takeOver?.({
        containerId,
        mount,
        setAsideAs: `replaced-${clock.nowMs()}`,
      })
    }
    return volumes.look(name)
  }

  /**
   * Notes in the marker of a valid copy which folder has the data, and that its transfer has
   * succeeded. Tasks do not need the note, so a failure, as on a full disk, only waits for a scan.
   */
  async #confirm(volume: VolumeView, record: VolumeRecord): Promise<VolumeRecord> {
    const { volumes, log } = this.#deps
    const { name, body } = volume
    const { isUnconfirmed, ...confirmed } = record
    const isValid = record.marker !== undefined && findDataFault(volume, record) === null
    if (!isValid || body.Setup !== undefined || !(record.hasData || isUnconfirmed)) return record
    try {
      await volumes.confirm(name, record, this.#partsOf(volume))
      return confirmed
    } catch (cause) {
      log.warn({ volume: name, reason: describeFault(cause) }, 'cannot update a marker')
      return record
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
