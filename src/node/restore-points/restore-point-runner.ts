import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { ContainerInfo } from 'dockerode'
import { sleep } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { toJson } from '#model/catalog-object.ts'
import { maxRestorePointErrorLength, type RestorePointRecord } from '#model/observed.ts'
import { serviceById, stackOfService } from '#model/service.ts'
import { taskById } from '#model/task.ts'
import {
  homesOf,
  restorePointKind,
  restorePointsOf,
  type CopiedVolume,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import { findDataFault, volumeById } from '#model/volumes/volume.ts'
import { Controller, type ControllerDeps } from '#platform/runtime/controller.ts'
import type { DockerCalls } from '../containers/docker/calls.ts'
import { boundFolderOf, type VolumeUser } from '../containers/engine-volumes.ts'
import { copyFault, removeTree } from '../copy/programs.ts'
import { listKeptFolders, pathKindOf, requireOutsideEngine } from '../volumes/kept-folders.ts'
import { copyPathsOf } from '../volumes/restore-point-state.ts'
import { volumePaths } from '../volumes/volume-files.ts'
import { readFolder } from '../volumes/volume-folder.ts'
import {
  copyWhileRunning,
  finishCopies,
  forAll,
  keepCurrent,
  type CopyContext,
  type LocalCopy,
} from './make-copies.ts'
import { VisitWatch } from './visit-watch.ts'
import { FolderCopy } from './folder-copy.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { containsPath } from '#model/formats/posix-path.ts'
import { FileCopy } from './file-copy.ts'
import { isDataPath } from '#model/volumes/mounts.ts'

/** What the runner needs of the daemon. */
export interface RestorePointRunnerDeps extends ControllerDeps {
  readonly self: NodeId
  readonly node: Pick<MeshNode, 'publish' | 'watchCatalog' | 'isCurrent'>
  readonly catalog: () => CatalogReader
  readonly engine: CopyContext['engine']
  readonly calls: DockerCalls
  readonly dataDir: string
  /** Lists the ids of the tasks that have an open command or forwarded port. */
  readonly sessionTasks: () => Iterable<string>
  /** Called with the name of a volume whose data has been replaced. */
  readonly onChanged: (name: string) => void
}

type Report = Omit<RestorePointRecord, 'step'>

/** This node's work on one restore point. */
interface Work {
  readonly step: number
  readonly abort: AbortController
}

const retryMs = 2000
const spec = { name: 'restore points', kinds: [restorePointKind], resyncMs: 600_000 }

/** Performs this node's part of each phase of a restore point. A new daemon repeats the current phase. */
export class RestorePointRunner implements AsyncDisposable {
  readonly #deps: RestorePointRunnerDeps
  readonly #controller: Controller
  /** By `RestorePoint.Id`. */
  readonly #work = new Map<string, Work>()
  readonly #watches = new Map<string, { readonly stack: string; readonly watch: VisitWatch }>()
  /** By the name of a volume: the end of the last step that uses its copy. */
  readonly #queues = new Map<string, Promise<void>>()
  /** The names of the volumes that may have a copy. Null until the disk has been read. */
  #copied: Set<string> | null = null

  constructor(deps: RestorePointRunnerDeps) {
    this.#deps = deps
    this.#controller = new Controller({ ...spec, pass: (signal) => this.#reconcile(signal) }, deps)
  }

  /** Rules out an undo of a task's stack, before a command or a forwarded port reaches that task. */
  async noteVisit(taskId: string): Promise<void> {
    const visited = this.#stackOfTask(taskId)
    for (const { stack, watch } of this.#watches.values()) {
      if (stack === visited) await watch.noteVisit()
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#controller[Symbol.dispose]()
    for (const { abort } of this.#work.values()) abort.abort()
    for (const { watch } of this.#watches.values()) watch[Symbol.dispose]()
    await Promise.all(this.#queues.values())
  }

  async #reconcile(signal: AbortSignal): Promise<void> {
    const { node, catalog, self, clock } = this.#deps
    // A catalog from the disk may have phases that ended long ago.
    while (!node.isCurrent && !signal.aborted) await sleep(clock, 200, signal)
    if (signal.aborted) return

    const points = restorePointsOf(catalog())
      .map(([, point]) => point)
      .filter((point) => homesOf(point).includes(self) || point.Undo?.Nodes.includes(self))
    this.#syncWatches(points)

    for (const [id, { step, abort }] of this.#work) {
      if (points.some(({ Id, Step }) => Id === id && Step === step)) continue
      abort.abort()
      node.publish(`restore-point/${id}`, null)
      this.#work.delete(id)
    }
    for (const point of points) if (!this.#work.has(point.Id)) this.#begin(point)

    await this.#removeUnusedCopies(points)
  }

  #syncWatches(points: readonly RestorePoint[]): void {
    const { self, dataDir, calls, clock, catalog } = this.#deps
    const pathOf = (id: string): string => join(dataDir, 'undo-windows', id)
    const open = points.filter(({ Undo }) => Undo?.Nodes.includes(self))
    for (const [id, { watch }] of this.#watches) {
      if (open.some(({ Id }) => Id === id)) continue
      watch[Symbol.dispose]()
      this.#watches.delete(id)
      void rm(pathOf(id), { force: true }).catch(() => {})
    }

    for (const point of open) {
      const { Id, Stack: stack = '', Phase } = point
      const canWrite = (containerId: string) => this.#canWrite(containerId, point)
      const isWatched = (labels: Readonly<Record<string, string>>): boolean => {
        const service = serviceById(catalog(), labels['com.docker.swarm.service.id'] ?? '')
        return service !== undefined && stackOfService(service) === stack
      }
      // In `ready`, the leader adds a node together with its first task.
      const options = { path: pathOf(Id), mayBegin: Phase === 'finishing' || Phase === 'ready' }
      this.#watches.getOrInsertComputed(Id, () => ({
        stack,
        watch: new VisitWatch({ ...options, isWatched, canWrite, calls, clock }),
      }))
    }
  }

  #begin(point: RestorePoint): void {
    const { node, log } = this.#deps
    const { Id, Step: step, Phase: phase } = point
    const abort = new AbortController()
    const { signal } = abort
    this.#work.set(Id, { step, abort })

    const report = (result: Report): void => {
      if (signal.aborted) return
      if (result.error) {
        log.warn({ phase, reason: result.error }, 'a step of a restore point has failed')
      }
      node.publish(`restore-point/${Id}`, toJson({ step, ...result }))
    }
    const names = this.#ownVolumesOf(point).map(({ Name }) => Name)
    this.#enqueue(names, async () => {
      if (signal.aborted) return
      const context = { ...this.#deps, signal }
      await this.#perform(point, context, report).catch((error: unknown) =>
        report(failureOf(error)),
      )
    })
  }

  async #perform(
    point: RestorePoint,
    context: CopyContext,
    report: (result: Report) => void,
  ): Promise<void> {
    const { Id, Phase } = point
    if (!['copying', 'finishing', 'preparing', 'installing'].includes(Phase)) return
    await waitForEngine(context)
    if (Phase === 'copying') return this.#copy(point, context, report)
    if (Phase === 'installing') return this.#install(point, context, report)

    const copies = await Promise.all(this.#ownVolumesOf(point).map((it) => this.#open(it)))
    const users =
      copies.length > 0
        ? await context.engine.volumes.usersOf(copies.flatMap((it) => it.sources))
        : []
    const visits = this.#isVisited(point, copies, users)
    if (Phase === 'preparing') {
      const writer = users.find(({ isWriter }) => isWriter)
      if (writer !== undefined) throw copyFault(`container ${writer.name} writes to it`)
      await forAll(copies, ({ copy }) => copy.prepareInstall(Id, context.signal))
    } else if (copies.length > 0) {
      await finishCopies(copies, Id, context)
    }
    report((await visits) ? { isVisited: true } : {})
  }

  async #copy(
    point: RestorePoint,
    context: CopyContext,
    report: (result: Report) => void,
  ): Promise<void> {
    const copies: LocalCopy[] = []
    const reasons: Record<string, string> = {}
    for (const volume of this.#ownVolumesOf(point)) {
      await this.#open(volume).then(
        (copy) => copies.push(copy),
        (error: unknown) => (reasons[volume.ID] = describeFault(error)),
      )
    }

    Object.assign(reasons, await copyWhileRunning(copies, context))
    report({
      refused: Object.fromEntries(Object.entries(reasons).map(([id, text]) => [id, shorten(text)])),
    })
    await keepCurrent(
      copies.filter(({ id }) => reasons[id] === undefined),
      context,
    )
  }

  /** Exchanges the data. It tries until it succeeds, because some of the stack may have been rolled back already. */
  async #install(
    point: RestorePoint,
    { clock, signal }: CopyContext,
    report: (result: Report) => void,
  ): Promise<void> {
    const install = async (volume: CopiedVolume): Promise<void> => {
      // An operator may have chosen other data since.
      if (volumeById(this.#deps.catalog(), volume.ID)?.epoch !== volume.Epoch) return
      const { copy } = await this.#open(volume, { isInstalling: true })
      await copy.install(point.Id, point.Rollback?.Folder ?? '', signal)
      this.#deps.onChanged(volume.Name)
    }
    while (!signal.aborted) {
      const result = await forAll(this.#ownVolumesOf(point), install).then(
        (): Report => ({}),
        failureOf,
      )
      report(result)
      if (result.error === undefined) return
      await sleep(clock, retryMs, signal)
    }
  }

  /**
   * Finds the folders of a volume.
   *
   * @param isInstalling - `_data` may be missing, because it is being exchanged.
   */
  async #open(
    { ID, Name, ExcludedParts }: CopiedVolume,
    { isInstalling = false } = {},
  ): Promise<LocalCopy> {
    const { engine, catalog, clock } = this.#deps
    const root = await engine.volumes.dataRoot()
    const paths = volumePaths(root, Name)
    const volume = volumeById(catalog(), ID)
    const found = isKeptFolder(Name) ? undefined : await engine.volumes.inspect(Name)
    if (found === null || volume === undefined) throw copyFault(`volume ${Name} was removed`)

    const device = found ? found.options['device'] : Name
    const folder = found ? boundFolderOf(found) : Name
    if (device !== folder) throw copyFault('it is a device of its own')
    if (folder !== undefined) await requireOutsideEngine(root, folder)

    // An empty mount point in the place of a folder must neither be copied nor be filled.
    const isExchanged = isInstalling && folder === undefined
    const fault = isExchanged
      ? null
      : findDataFault(volume, (await readFolder(paths, device)).record)
    if (fault !== null) throw copyFault(fault.text)

    const Copy =
      folder !== undefined && (await pathKindOf(folder)) === 'file' ? FileCopy : FolderCopy
    const copy = new Copy(paths, folder ?? paths.data, clock, ExcludedParts)
    return { id: ID, sources: [Name, folder ?? []].flat(), directory: paths.directory, copy }
  }

  /** Whether anyone but the stack's own programs may have used its tasks or its data. False without an undo window. */
  async #isVisited(
    { Id, Stack, Undo }: RestorePoint,
    copies: readonly LocalCopy[],
    users: readonly VolumeUser[],
  ): Promise<boolean> {
    const { watch } = this.#watches.get(Id) ?? {}
    if (watch === undefined) return Undo?.Nodes.includes(this.#deps.self) === true

    const isOfStack = (taskId: string): boolean => this.#stackOfTask(taskId) === Stack
    const hasOtherUser = users.some(({ isOwnTask, taskId }) => !isOwnTask || !isOfStack(taskId))
    const hasSession = [...this.#deps.sessionTasks()].some(isOfStack)
    const hasServer = await this.#isWrittenFromAbove(copies, isOfStack).catch(() => true)
    if (hasOtherUser || hasSession || hasServer) await watch.noteVisit().catch(() => {})
    return watch.isVisited()
  }

  /** Whether a container outside the stack can write to the data through a folder above it, as a file server can. */
  async #isWrittenFromAbove(
    copies: readonly LocalCopy[],
    isOfStack: (taskId: string) => boolean,
  ): Promise<boolean> {
    const containers = await this.#deps.calls.listContainers()
    return containers
      .filter(({ Labels }) => !isOfStack(Labels['mesh.task'] ?? ''))
      .flatMap(({ Mounts }) => Mounts)
      .some((mount) => writesTo(mount, copies))
  }

  /** Whether a container mounts this node's data of a restore point writable. One that is gone may have. */
  async #canWrite(containerId: string, point: RestorePoint): Promise<boolean> {
    const volumes = this.#ownVolumesOf(point)
    if (volumes.length === 0) return false
    const info = await this.#deps.calls.inspectContainer(containerId)
    const copies = await Promise.all(volumes.map((it) => this.#open(it)))
    return info === null || info.Mounts.some((mount) => writesTo(mount, copies))
  }

  #stackOfTask(taskId: string): string | undefined {
    const catalog = this.#deps.catalog()
    const service = serviceById(catalog, taskById(catalog, taskId)?.serviceId ?? '')
    return service && stackOfService(service)
  }

  #ownVolumesOf({ Volumes }: RestorePoint): CopiedVolume[] {
    return Volumes.filter(({ Home }) => Home === this.#deps.self)
  }

  async #removeUnusedCopies(points: readonly RestorePoint[]): Promise<void> {
    const { engine, log } = this.#deps
    const used = points
      .filter(({ Phase }) => !['skipped', 'aborted', 'restored'].includes(Phase))
      .flatMap((point) => this.#ownVolumesOf(point).map(({ Name }) => Name))
    const root = await engine.volumes.dataRoot()
    const present = this.#copied ?? new Set(await listCopies(root))
    this.#copied = new Set(used)

    for (const name of present.difference(this.#copied)) {
      this.#enqueue([name], async () => {
        if (this.#copied?.has(name)) return
        await removeCopy(root, name).catch((error: unknown) =>
          log.warn({ volume: name, reason: describeFault(error) }, 'cannot remove a restore point'),
        )
      })
    }
  }

  /** Runs a step, which must not reject, after the earlier steps on the same volumes. */
  #enqueue(names: readonly string[], step: () => Promise<void>): void {
    const end = Promise.all(names.map((name) => this.#queues.get(name) ?? Promise.resolve()))
      .then(step)
      .then(() => {
        for (const name of names) if (this.#queues.get(name) === end) this.#queues.delete(name)
      })
    for (const name of names) this.#queues.set(name, end)
  }
}

/** Whether a mount lets a container write to one of the volumes, to a part of it, or to a folder above it. */
const writesTo = (
  { RW, Source, Name = '' }: ContainerInfo['Mounts'][number],
  copies: readonly LocalCopy[],
): boolean =>
  RW &&
  Source !== '' &&
  copies.some(
    ({ sources, copy }) =>
      sources.includes(Name) ||
      containsPath(copy.live, Source) ||
      (isDataPath(Source) && containsPath(Source, copy.live)),
  )

/** Waits while the engine does not answer, as after a reboot. The leader's limit ends the wait. */
async function waitForEngine({ engine, clock, signal }: CopyContext): Promise<void> {
  while (
    !signal.aborted &&
    (await engine.volumes.inspect('meshd').then(
      () => false,
      () => true,
    ))
  ) {
    await sleep(clock, retryMs, signal)
  }
  signal.throwIfAborted()
}

/** Deletes a volume's copy. Its state goes first, so that no backup takes the rest for the whole. */
async function removeCopy(dataRoot: string, name: string): Promise<void> {
  const { root, state } = copyPathsOf(volumePaths(dataRoot, name))
  await rm(state, { force: true })
  await removeTree(root)
}

/** Lists the volumes whose directory has a copy. */
async function listCopies(dataRoot: string): Promise<string[]> {
  const volumes = await readdir(join(dataRoot, 'volumes')).catch(() => [])
  const names: string[] = []
  for (const name of [...volumes, ...(await listKeptFolders(dataRoot))]) {
    const entries = await readdir(copyPathsOf(volumePaths(dataRoot, name)).root).catch(() => null)
    if (entries !== null) names.push(name)
  }
  return names
}

const shorten = (text: string): string => text.slice(0, maxRestorePointErrorLength)

const failureOf = (error: unknown): Report => ({ error: shorten(describeFault(error)) })
