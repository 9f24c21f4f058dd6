// The work of the destination for one transfer, from the first check to the installed copy.
import { mkdir } from 'node:fs/promises'
import type * as z from 'zod'
import { join } from 'node:path'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import { humanBytes } from '#model/formats/units.ts'
import { nodeById } from '#model/node.ts'
import type { TransferRecord } from '#model/observed.ts'
import {
  firstIdOf,
  type BackupContents,
  type CopyOnNode,
  type Transfer,
  type TransferSource,
} from '#model/volumes/transfer.ts'
import { volumeById, volumesNamed, type VolumeView } from '#model/volumes/volume.ts'
import { dataRemedies, namedRemedy } from '#model/remedies.ts'
import { formatNodeError, RemediableError, toNodeError } from '#model/node-errors.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { isRetryable, isUnreachable } from '../containers/engine-fault.ts'
import { idRangeOf } from '../containers/engine-volumes.ts'
import { receivePatch } from '../copy/block-patch.ts'
import { copyFault, diskUsage, removeTree, syncFileSystems, usableBytes } from '../copy/programs.ts'
import { featuresOf, requireRsync, runPass, type CopyPass } from '../copy/rsync.ts'
import { createDestination, findDestinationFolder, openDestination } from '../data/destination.ts'
import type { Destination } from '../data/destination.ts'
import { findRemainingUser, foreignUsersOf } from '../data/foreign-users.ts'
import { isHostFolder, placeAt, usersOfPlaces, type Place } from '../data/place.ts'
import { requireReplaceable } from '../data/replace.ts'
import { findSourceCopy } from '../data/source-copy.ts'
import { waitForView } from '../state/wait-for-view.ts'
import { StreamInterruptedError } from '../streams/framed-socket.ts'
import { StreamRefusedError } from '../streams/node-streams.ts'
import { createPipe } from '../streams/pipe.ts'
import { copyWithoutData } from '../data/kept-folders.ts'
import {
  copyPath,
  exists,
  hasEntries,
  isRealFolder,
  readMarker,
  volumePaths,
  writeMarker,
  type VolumePaths,
} from '../volumes/volume-files.ts'
import { identifyData, readFolder } from '../volumes/volume-folder.ts'
import { findSparedParts, prepareUndo, replaceData, undoInstall } from './install.ts'
import {
  descriptionSchema,
  finalCopySchema,
  transferService,
  type TransferContext,
} from './transfer-context.ts'
import { readState, writeState, type DestinationState, type UndoRecord } from './transfer-files.ts'

/** A request to restore a backup into a folder. */
export interface BackupFill {
  readonly volume: VolumeView
  readonly source: Extract<TransferSource, { readonly Kind: 'backup' }>
  readonly contents: BackupContents | undefined
  /**
   * The folder to fill. It becomes `_data`, with its owner and mode. It may hold what an
   * interrupted fill has left.
   */
  readonly folder: string
  /** `UID.GID` of this engine's `userns-remap`; empty without it. */
  readonly idRange: string
  readonly signal: AbortSignal
  readonly onProgress: (copiedBytes: number, totalBytes: number) => void
}

export interface IncomingTransferDeps extends TransferContext {
  /** Restores a backup into a folder. The reason of a rejection is shown to the operator. */
  readonly fillFromBackup: (fill: BackupFill) => Promise<void>
  readonly report: (change: Partial<TransferRecord>) => void
  /** The bytes that other transfers have yet to write to this node. */
  readonly promisedBytes: () => number
  /** Aborts when the catalog no longer has the transfer. */
  readonly signal: AbortSignal
}

/** A failure that another destination would have too. */
class SourceFault extends RemediableError {}

/** The end of an attempt that says nothing about the data, so that the leader starts another. */
class Interruption extends Error {}

const isInterruption = (error: unknown): boolean =>
  error instanceof Interruption ||
  error instanceof StreamInterruptedError ||
  isUnreachable(error) ||
  isFault(error, 'backup/interrupted')

/** One volume of the transfer. */
interface Part {
  readonly volume: VolumeView
  readonly source: TransferSource
  readonly paths: VolumePaths
}

const maxResponseBytes = 1024 * 1024
const spaceCheckPeriodMs = 250
const minCatchUpMs = 5000
const maxCatchUps = 3

/** Refuses a link or a file that another node or a backup has put in the place of `incoming`. */
async function requireRealFolder({ volume, paths }: Part): Promise<void> {
  if (!(await isRealFolder(paths.incoming))) {
    throw copyFault(`what has arrived for volume ${volume.name} is not a folder`)
  }
}

/** A volume whose former data is not back after a failed installation, and the folder that has that. */
interface LeftAside {
  readonly name: string
  readonly path: string
}

/** Says that the undo of a failed installation has failed too. That comes first, because a long text is cut. */
const withFailedUndo = (error: unknown, { name, path }: LeftAside): Error =>
  copyFault(
    toNodeError(error, `no task starts until the former data is back from ${path}: `).text,
    namedRemedy('awaitUndo', name),
  )

/**
 * Performs one move or restore of volumes on its destination. It touches only `incoming` until the
 * catalog holds the volumes, and deletes no other data.
 */
export class IncomingTransfer {
  readonly #transfer: Transfer
  readonly #volumes: readonly VolumeView[]
  readonly #deps: IncomingTransferDeps
  readonly #outOfSpace = new AbortController()
  readonly #signal: AbortSignal
  readonly #index: number
  #dataRoot = ''

  constructor(transfer: Transfer, volumes: readonly VolumeView[], deps: IncomingTransferDeps) {
    this.#transfer = transfer
    this.#volumes = volumes
    this.#deps = deps
    this.#signal = AbortSignal.any([deps.signal, this.#outOfSpace.signal])
    this.#index = deps.view().catalog.index
  }

  /** Resolves when the copy is installed, has failed or was aborted. It never rejects. */
  async run(): Promise<void> {
    const { engine, report, signal, log } = this.#deps
    try {
      this.#dataRoot = await engine.dataRoot()
      const parts = this.#volumes.map((volume) => ({
        volume,
        source: volume.body.Transfer?.Source ?? this.#transfer.Source,
        paths: volumePaths(this.#dataRoot, volume.name),
      }))
      await (this.#transfer.Source.Kind === 'node' ? this.#move(parts) : this.#restore(parts))
      report({ stage: 'installed', error: '' })
    } catch (cause) {
      if (signal.aborted) return
      const failure = toNodeError(this.#signal.aborted ? this.#signal.reason : cause)
      const { text: error, remedy } = failure
      const isInterrupted = !this.#signal.aborted && isInterruption(cause)
      const facts = {
        volumes: this.#volumes.map(({ name }) => name),
        reason: formatNodeError(failure),
      }
      log.warn(facts, isInterrupted ? 'transfer interrupted' : 'transfer failed')
      const isSourceFault = cause instanceof SourceFault
      report({ stage: 'failed', error, ...(remedy && { remedy }), isSourceFault, isInterrupted })
    }
  }

  async #move(parts: readonly Part[]): Promise<void> {
    const { report } = this.#deps
    const steps = await this.#stepsOf(parts)
    // The leader may already have a report of an earlier daemon, and must not stop the tasks for a long copy.
    if (steps.includes('installed')) return this.#saveInstalled(parts)
    if (this.#transfer.Phase !== 'copying' || steps.some(Boolean)) throw this.#restarted()
    await requireRsync().catch((error: unknown) => {
      const { text, remedy } = toNodeError(error)
      throw copyFault(`on ${this.#nameOf(this.#deps.self)}, ${text}`, remedy)
    })

    // Ask the home what it has, and check that it fits here.
    const sources = []
    for (const part of parts) {
      sources.push({ part, ...(await this.#call(part, 'describe', descriptionSchema)) })
    }
    const totalBytes = sources.reduce((sum, { bytes }) => sum + bytes, 0)
    // Until the home has responded, the copy that an earlier attempt has installed may be the only one.
    await this.#takeOver(parts)
    const isResumed = await this.#hasCopies(parts)
    const arrivedBytes = isResumed ? Math.min(totalBytes, await this.#sizeOf(parts)) : 0
    await this.#requireCompatible(totalBytes, sources[0]?.idRange ?? '', arrivedBytes)
    report({ totalBytes, copiedBytes: arrivedBytes })

    for (const { part, labels } of sources) await this.#prepare(part, labels, isResumed)
    await this.#pullImages()

    // Copy while the tasks still run.
    using scope = new DisposableStack()
    scope.defer(this.#watchSpace())
    const startedMs = this.#deps.clock.monotonicMs()
    let doneBytes = 0
    for (const { part, bytes } of sources) {
      const before = doneBytes
      report({ stage: 'copying', copiedBytes: before })
      await this.#copy(part, 'pre-copy', {
        isResumed,
        onProgress: (copied) => report({ copiedBytes: before + Math.min(copied, bytes) }),
      })
      doneBytes += bytes
    }
    // This leaves little to flush while the tasks are stopped.
    await this.#sync(parts)
    await this.#catchUp(parts, startedMs)
    await this.#requireInstallable(parts)

    // The leader now stops the tasks, for the final copy.
    report({ stage: 'copied', copiedBytes: totalBytes })
    await this.#waitForPhase('stopping')
    await this.#copyChanges(parts, 'stop')
    await this.#install(parts)
  }

  /**
   * Copies what the tasks wrote during a long copy while they still run, in further rounds for as
   * long as that gains time.
   */
  async #catchUp(parts: readonly Part[], startedMs: number): Promise<void> {
    const { clock } = this.#deps
    let lastMs = clock.monotonicMs() - startedMs
    let earlierMs = Infinity
    for (let round = 0; round < maxCatchUps; round++) {
      if (lastMs < minCatchUpMs || lastMs > earlierMs / 2) return
      const roundStartedMs = clock.monotonicMs()
      await this.#copyChanges(parts, 'catch-up')
      earlierMs = lastMs
      lastMs = clock.monotonicMs() - roundStartedMs
    }
  }

  async #copyChanges(parts: readonly Part[], step: 'catch-up' | 'stop'): Promise<void> {
    for (const part of parts) {
      const { largeFiles, passes } = await this.#call(part, step, finalCopySchema)
      for (const [index, path] of largeFiles.entries()) await this.#patch(part, index, path)
      for (const pass of passes) await this.#copy(part, pass, { isLive: step === 'catch-up' })
    }
    await this.#sync(parts)
  }

  /**
   * Updates the copy of one large file by a block patch. A failure, as for a new file, is only
   * logged, because rsync then sends what is missing.
   */
  async #patch(part: Part, index: number, path: string): Promise<void> {
    const stream = await this.#open(part, { step: 'patch', file: String(index) })
    await receivePatch(stream, part.paths.incoming, path).catch((error: unknown) => {
      this.#deps.log.debug({ reason: describeFault(error) }, 'a file was not patched')
    })
  }

  async #restore(parts: readonly Part[]): Promise<void> {
    await this.#takeOver(parts)
    const steps = await this.#stepsOf(parts)
    // The leader may already have the report of an earlier daemon.
    if (steps.includes('installed')) return this.#saveInstalled(parts)
    if (steps.includes('installing')) {
      await this.#undo(parts)
      throw this.#restarted()
    }
    if (steps.some((step) => step !== 'copied')) {
      if (this.#transfer.Phase !== 'copying') throw copyFault('the restored data has disappeared')
      await this.#fill(parts, steps)
    }
    await this.#requireInstallable(parts)
    this.#deps.report({ stage: 'copied' })
    await this.#waitForPhase('installing')
    await this.#install(parts)
  }

  #restarted(): Error {
    return new Interruption(`meshd on ${this.#nameOf(this.#deps.self)} has restarted`)
  }

  /**
   * Takes over what an earlier attempt of this transfer has left. It first undoes that attempt's
   * installation.
   */
  async #takeOver(parts: readonly Part[]): Promise<void> {
    const { signal, onChanged } = this.#deps
    for (const part of parts) {
      const { transferId, firstId, step, undo } = (await readState(part.paths)) ?? {}
      if (firstId !== firstIdOf(this.#transfer) || transferId === this.#transfer.Id) continue
      if (undo !== undefined) {
        await this.#save(part, 'installing', undo)
        if (!(await undoInstall(part.paths, undo, signal))) {
          throw copyFault(`the disk of volume ${part.volume.name} is not mounted`)
        }
        onChanged(part.volume.name)
      }
      // The tasks of a move have run since, and the undo of a fixed folder uses `incoming`.
      const isWhole = part.source.Kind !== 'node' && step !== 'copying' && !undo?.fixed
      await this.#save(part, isWhole ? 'copied' : 'copying')
    }
  }

  /** Whether each `incoming` is from this transfer. Its content may still be wrong. */
  async #hasCopies(parts: readonly Part[]): Promise<boolean> {
    const folders = await Promise.all(parts.map(({ paths }) => isRealFolder(paths.incoming)))
    return !folders.includes(false) && !(await this.#stepsOf(parts)).includes(null)
  }

  async #sizeOf(parts: readonly Part[]): Promise<number> {
    let bytes = 0
    for (const { paths } of parts) bytes += await diskUsage(paths.incoming, this.#signal)
    return bytes
  }

  async #fill(all: readonly Part[], steps: readonly (string | null)[]): Promise<void> {
    const { report, fillFromBackup } = this.#deps
    const parts = all.filter((_, at) => steps[at] !== 'copied')
    for (const part of parts) {
      await this.#prepare(part, {}, part.source.Kind !== 'empty' && (await this.#hasCopies([part])))
    }
    await this.#pullImages()

    using scope = new DisposableStack()
    scope.defer(this.#watchSpace())
    report({ stage: 'copying' })
    let doneBytes = await this.#sizeOf(all.filter((part) => !parts.includes(part)))
    for (const part of parts) {
      const { volume, source, paths } = part
      const before = doneBytes
      const onProgress = (copied: number, total: number): void => {
        doneBytes = before + total
        report({ copiedBytes: before + copied, totalBytes: doneBytes })
      }

      if (source.Kind === 'node') throw copyFault('a restore cannot read the live copy')
      if (source.Kind === 'empty' && isHostFolder(await this.#placeOf(part))) {
        await copyWithoutData(volume.name, paths.incoming)
      }
      if (source.Kind === 'copy') await this.#fillFromCopy(part, source, onProgress)
      if (source.Kind === 'backup') {
        const idRange = idRangeOf(this.#dataRoot)
        const signal = this.#signal
        await fillFromBackup({
          volume,
          source,
          contents: volume.body.Transfer?.Contents,
          folder: paths.incoming,
          idRange,
          signal,
          onProgress,
        })
      }

      await requireRealFolder(part)
      await this.#sync([part])
      await this.#save(part, 'copied')
    }
  }

  /**
   * Fills `incoming` from a copy of the volume on this node or on another. The copy stays as it is,
   * so a restore that fails or was a mistake loses nothing.
   */
  async #fillFromCopy(
    part: Part,
    source: CopyOnNode,
    onProgress: BackupFill['onProgress'],
  ): Promise<void> {
    const signal = this.#signal
    await requireRsync()
    const folder =
      source.Node === this.#deps.self ? await findSourceCopy(this.#deps.engine, source) : null
    const { bytes, idRange } =
      folder === null
        ? await this.#call(part, 'describe', descriptionSchema)
        : {
            bytes: await diskUsage(`${folder}/`, signal),
            idRange: idRangeOf(this.#dataRoot),
          }

    const isResumed = await hasEntries(part.paths.incoming)
    const arrivedBytes = isResumed ? Math.min(bytes, await this.#sizeOf([part])) : 0
    await this.#requireCompatible(bytes, idRange, arrivedBytes)
    onProgress(arrivedBytes, bytes)

    const options = {
      isResumed,
      isLive: false,
      onProgress: (copied: number) => onProgress(Math.min(copied, bytes), bytes),
    }
    if (folder === null) {
      await this.#copy(part, 'pre-copy', options)
      await this.#call(part, 'stop', finalCopySchema)
    } else {
      await runPass('pre-copy', { folder }, part.paths.incoming, { ...options, signal })
      await findSourceCopy(this.#deps.engine, source)
    }
    onProgress(bytes, bytes)
  }

  async #requireCompatible(bytes: number, idRange: string, arrivedBytes: number): Promise<void> {
    const node = this.#nameOf(this.#deps.self)
    const { MaxBytes = Infinity } = this.#transfer
    if (bytes >= MaxBytes) {
      const limit = `a drain moves less than ${humanBytes(MaxBytes)}`
      throw new SourceFault(`it holds ${humanBytes(bytes)}, and ${limit}`)
    }
    if (idRange !== idRangeOf(this.#dataRoot)) {
      throw copyFault(`the engine of ${node} maps other user ids (userns-remap) than the home's`)
    }
    const usable = (await usableBytes(this.#volumesFolder)) - this.#deps.promisedBytes()
    const missing = bytes - arrivedBytes
    if (missing <= usable) return
    const has = `${humanBytes(Math.max(0, usable))} are free beyond its reserve`
    const what = `${node} has too little space: ${humanBytes(missing)} are needed, and ${has}`
    throw copyFault(what, dataRemedies.freeSpaceOrChooseNode)
  }

  /** Creates the volume with `incoming`, which is empty unless `isResumed`. */
  async #prepare(
    part: Part,
    labels: Readonly<Record<string, string>>,
    isResumed: boolean,
  ): Promise<void> {
    const { volume, paths } = part
    const destination = this.#destinationOf(part)
    const place = await openDestination(destination)
    if (!destination.isHome) await this.#requireUnused(volume, place)
    await createDestination(destination, place, labels)
    await this.#save(part, 'copying')
    if (isResumed) return
    await removeTree(paths.incoming, this.#signal)
    await mkdir(paths.incoming)
  }

  #destinationOf({ volume, source }: Part): Destination {
    const { engine, self } = this.#deps
    const node = this.#nameOf(self)
    return { engine, volume, node, isHome: volume.home === self, isMove: source.Kind === 'node' }
  }

  /** @param haveTasksStopped - Before that, only the containers count that the transfer does not stop. */
  async #requireUnused(
    { id, name, home }: VolumeView,
    place: Place,
    haveTasksStopped = true,
  ): Promise<void> {
    const { engine, self, view, clock } = this.#deps
    const node = this.#nameOf(self)
    if (
      volumesNamed(view().catalog, name).some((other) => other.id !== id && other.home === self)
    ) {
      throw copyFault(`${node} is the home of another volume named ${name}`)
    }

    const findUser = async () => {
      const all = await usersOfPlaces(engine, [place])
      const users = haveTasksStopped ? all : foreignUsersOf(all, this.#volumes, view().catalog)
      // A reader would keep the `_data` that is renamed. The folder of an operator stays in its place.
      const reader = home === self && place.path === place.paths.data ? users[0] : undefined
      return users.find(({ isWriter }) => isWriter) ?? reader
    }
    const user = haveTasksStopped
      ? await findRemainingUser(findUser, { clock, signal: this.#signal })
      : await findUser()
    if (user !== undefined) {
      throw copyFault(
        `container ${user.name} on ${node} uses volume ${name}`,
        dataRemedies.stopContainer,
      )
    }
  }

  /**
   * Pulls the images of the volumes' tasks. A task that could not start at its new home would
   * otherwise be found only after the switch.
   */
  async #pullImages(): Promise<void> {
    for (const { Image: image, RegistryAuth } of this.#transfer.Images ?? []) {
      const options = { image, registryAuth: RegistryAuth ?? null }
      await this.#deps.pullImage(options, this.#signal).catch((error: unknown) => {
        const reason = `${this.#nameOf(this.#deps.self)} lacks ${image}: ${describeFault(error)}`
        throw isUnreachable(error) || isRetryable(error)
          ? new Interruption(reason)
          : copyFault(reason)
      })
    }
  }

  /**
   * Watches the free space, and ends the copy before it fills the disk for the tasks of this node.
   * Returns a function that stops the watch.
   */
  #watchSpace(): () => void {
    const node = this.#nameOf(this.#deps.self)
    let isChecking = false
    const check = async (): Promise<void> => {
      if (isChecking) return
      isChecking = true
      const usable = await usableBytes(this.#volumesFolder).catch(() => 0)
      isChecking = false
      if (usable < 0) this.#outOfSpace.abort(copyFault(`${node} has run out of space`))
    }
    return this.#deps.clock.every(spaceCheckPeriodMs, () => void check())
  }

  async #call<T>(part: Part, step: string, schema: z.ZodType<T>): Promise<T> {
    const stream = await this.#open(part, { step })
    const body = await readAtMost(stream, maxResponseBytes).finally(() => stream.destroy())
    return schema.parse(JSON.parse(String(body)))
  }

  async #copy(
    part: Part,
    pass: CopyPass,
    more: Partial<Parameters<typeof runPass>[3]>,
  ): Promise<void> {
    const pipe = createPipe((args) => this.#open(part, { step: pass, features: featuresOf(args) }))
    const options = { ...more, signal: this.#signal }
    await runPass(pass, { pipe }, part.paths.incoming, options).catch((error: unknown) => {
      throw pipe.error ?? error
    })
    await requireRealFolder(part)
  }

  #open(
    { volume, source }: Part,
    params: Record<string, string>,
  ): ReturnType<TransferContext['streams']['open']> {
    const { streams, self } = this.#deps
    const home = source.Kind === 'copy' ? source.Node : (volume.home ?? self)
    const all = { transfer: this.#transfer.Id, volume: volume.id, ...params }
    return streams.open(home, transferService, all, this.#signal).catch((error: unknown) => {
      const node = this.#nameOf(home)
      const reason = describeFault(error)
      if (error instanceof StreamRefusedError) {
        const text = `on ${node}, ${reason}`
        throw error.code === 'temporary'
          ? new Interruption(text)
          : new SourceFault(text, error.remedy)
      }
      throw new Interruption(`${this.#nameOf(self)} cannot reach ${node}: ${reason}`)
    })
  }

  async #requireInstallable(parts: readonly Part[]): Promise<void> {
    for (const part of parts) {
      const place = await this.#placeOf(part)
      await this.#requireUnused(part.volume, place, false)
      if (place.kind !== 'plain') await requireReplaceable(place, part.paths.incoming, this.#signal)
    }
  }

  /** Returns the place that receives `incoming`. Its excluded parts are those that stay as they are. */
  async #placeOf(part: Part): Promise<Place> {
    const { volume, source, paths } = part
    const device = await findDestinationFolder(this.#destinationOf(part))
    // A move brings all of the data.
    if (source.Kind === 'node') return placeAt(volume.name, paths, device)

    const { view, self } = this.#deps
    const isKept = (path: string) =>
      volumesNamed(view().catalog, path).some(({ home }) => home === self)
    const spared = await findSparedParts(volume.body, device ?? paths.data, paths.incoming, isKept)
    return placeAt(volume.name, paths, device, spared)
  }

  /** Replaces the data of all volumes, or of none. After an abort or a crash, the sweep undoes it. */
  async #install(parts: readonly Part[]): Promise<void> {
    const { signal, access, onChanged } = this.#deps
    using _ = await access.replace(parts.map(({ volume }) => volume.name))

    // Check every volume and prepare its undo, before any data changes.
    const steps = await this.#stepsOf(parts)
    const plans = []
    for (const [at, part] of parts.entries()) {
      const { volume, paths } = part
      if (steps[at] === null || !(await exists(paths.incoming))) {
        throw copyFault(`the copy of volume ${volume.name} has disappeared`)
      }
      await requireRealFolder(part)
      await openDestination(this.#destinationOf(part))
      const place = await this.#placeOf(part)
      await this.#requireUnused(volume, place)

      // The way back needs a copy of each volume of the task, also of one that was empty.
      const { marker, isOtherFolder } = (await readFolder(paths, place.path)).record
      const isEmptySetAside = parts.length > 1 && marker?.id === volume.id && !isOtherFolder
      const aside = await this.#asidePathOf(part)
      const undo = await prepareUndo(place, aside, signal, isEmptySetAside)
      plans.push({ ...part, undo })
    }

    signal.throwIfAborted()
    try {
      // With these markers no task starts, even if the leader ends the transfer now.
      for (const plan of plans) {
        await this.#save(plan, 'installing', plan.undo)
        await writeMarker(plan.paths, { id: plan.volume.id, epoch: 0 }, { isUnconfirmed: true })
      }

      signal.throwIfAborted()
      for (const { paths, undo } of plans) await replaceData(paths, undo, signal)
      for (const { volume, paths, undo } of plans) {
        const folder = await identifyData(undo.fixed?.path ?? paths.data)
        const marker = { id: volume.id, epoch: volume.epoch + 1 }
        await writeMarker(paths, marker, { folder, isUnconfirmed: true })
      }
      await this.#saveInstalled(parts)
    } catch (error) {
      const [left] = signal.aborted ? [] : await this.#undo(parts)
      throw left === undefined ? error : withFailedUndo(error, left)
    } finally {
      for (const { volume } of parts) onChanged(volume.name)
    }
  }

  /**
   * Returns the path at which a volume's present data is set aside, as an `old` copy that expires
   * or as a `kept` copy. Data that never was a copy of this volume does not expire, and neither
   * does what an empty start replaces.
   */
  async #asidePathOf({ volume, paths, source }: Part): Promise<string> {
    const { clock, self } = this.#deps
    if (source.Kind === 'empty' && this.#volumes.length === 1) {
      return copyPath(paths, 'kept', clock.nowMs())
    }
    const marker = await readMarker(paths)
    const isOld = marker?.id === volume.id && marker.epoch === volume.body.OldCopies?.[self]
    return copyPath(paths, isOld || volume.home === self ? 'old' : 'kept', clock.nowMs())
  }

  async #saveInstalled(parts: readonly Part[]): Promise<void> {
    for (const part of parts) {
      await this.#save(part, 'installed', (await readState(part.paths))?.undo)
    }
  }

  /**
   * Puts back the former data of each volume whose installation has begun. What fails here is left
   * to the sweep. Until that succeeds, the marker keeps the tasks waiting.
   *
   * @returns The volumes on which it has failed.
   */
  async #undo(parts: readonly Part[]): Promise<LeftAside[]> {
    const { signal, log, onChanged } = this.#deps
    // A restart must not take a volume for installed while another is being undone.
    const begun = []
    for (const part of parts) {
      const { transferId, step, undo } = (await readState(part.paths)) ?? {}
      if (transferId !== this.#transfer.Id || undo === undefined) continue
      if (step === 'installed') await this.#save(part, 'installing', undo)
      begun.push({ ...part, undo })
    }

    const left = []
    for (const { volume, paths, undo } of begun) {
      const isUndone = await undoInstall(paths, undo, signal).catch((error: unknown) => {
        log.error({ volume: volume.name, reason: describeFault(error) }, 'cannot undo a transfer')
        return false
      })
      if (!isUndone) left.push({ name: volume.name, path: join(paths.directory, undo.aside) })
      onChanged(volume.name)
    }
    return left
  }

  #waitForPhase(phase: Transfer['Phase']): Promise<void> {
    return waitForView(this.#deps, this.#signal, ({ catalog }) =>
      this.#volumes.every(({ id }) => volumeById(catalog, id)?.body.Transfer?.Phase === phase),
    )
  }

  #stepsOf(parts: readonly Part[]): Promise<(DestinationState['step'] | null)[]> {
    return Promise.all(
      parts.map(async ({ paths }) => {
        const state = await readState(paths)
        return state?.transferId === this.#transfer.Id ? state.step : null
      }),
    )
  }

  #save({ volume, paths }: Part, step: DestinationState['step'], undo?: UndoRecord): Promise<void> {
    const ids = { transferId: this.#transfer.Id, volumeId: volume.id, node: this.#deps.self }
    const firstId = firstIdOf(this.#transfer)
    return writeState(paths, {
      ...ids,
      firstId,
      index: this.#index,
      epoch: volume.epoch + 1,
      step,
      undo,
    })
  }

  async #sync(parts: readonly Part[]): Promise<void> {
    await syncFileSystems(
      parts.map(({ paths }) => paths.incoming),
      this.#signal,
    )
  }

  get #volumesFolder(): string {
    return `${this.#dataRoot}/volumes`
  }

  #nameOf(node: TransferContext['self']): string {
    return nodeById(this.#deps.view().catalog, node)?.name ?? node
  }
}
