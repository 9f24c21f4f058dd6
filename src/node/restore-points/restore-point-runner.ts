import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { sleep } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { toJson } from '#model/catalog-object.ts'
import { toNodeError } from '#model/node-errors.ts'
import { maxRestorePointErrorLength, type RestorePointRecord } from '#model/observed.ts'
import { dataRemedies } from '#model/remedies.ts'
import { comparedMembersOf } from '#model/service-deploy.ts'
import {
  homesOf,
  isBeingMade,
  restorePointKind,
  restorePointsOf,
  type CopiedVolume,
  type RestorePoint,
  type RestorePointPhase,
} from '#model/volumes/restore-point.ts'
import { volumeById } from '#model/volumes/volume.ts'
import { Controller, type ControllerDeps } from '#platform/runtime/controller.ts'
import { watchClock, type ClockWatch } from '../copy/changed-files.ts'
import { removeTrees } from '../copy/commands.ts'
import type { DataAccess } from '../data/access.ts'
import { discardSavedCopies, savedCopiesRoot } from '../data/saved-copies.ts'
import { listKeptFolders } from '../data/kept-folders.ts'
import { exists, volumePaths } from '../volumes/volume-files.ts'
import { compareData } from './compare-data.ts'
import { copyWhileRunning, finishRestorePoint } from './make-copies.ts'
import {
  blockVolume,
  checkRollback,
  CrowdedRollbackError,
  installRollback,
  prepareRollback,
} from './roll-back.ts'
import { retainedIdsOf, type NamedVolume, type StepContext } from './step-context.ts'

/** What the runner needs of the daemon. */
export interface RestorePointRunnerDeps
  extends ControllerDeps, Pick<StepContext, 'catalog' | 'engine'> {
  readonly self: NodeId
  readonly node: Pick<MeshNode, 'publish' | 'watchCatalog' | 'isCurrent'>
  readonly access: DataAccess
  /** Called with the name of a volume whose data has been replaced. */
  readonly onChanged: (name: string) => void
}

type Report = Omit<RestorePointRecord, 'step'>

/** A step that the leader asks of this node. */
interface Request {
  /** The id of a restore point, or of the service whose data is compared. */
  readonly id: string
  readonly step: number
  /** The volumes whose copies it uses. */
  readonly volumes: readonly NamedVolume[]
  /** Further volumes that it reads. It waits for no other step on those. */
  readonly uncopied?: readonly NamedVolume[]
  /** Null if this node has nothing to do. */
  readonly perform: Step | null
  readonly isReplacement?: boolean
}

type Step = (context: StepContext, report: (result: Report) => void) => Promise<void>

/** This node's work on one request. */
interface Work {
  readonly step: number
  readonly abort: AbortController
}

const retryMs = 2000

/** How often a rollback is tried before its failure is reported, and the pause between the attempts after that. */
const maxQuietAttempts = 3
const slowRetryMs = 60_000

const spec = { name: 'restore points', kinds: [restorePointKind, 'service'], resyncMs: 600_000 }

/** Performs this node's part of each phase of a restore point. A new daemon repeats the current phase. */
export class RestorePointRunner implements AsyncDisposable {
  readonly #deps: RestorePointRunnerDeps
  readonly #controller: Controller
  /** By `Request.id`. */
  readonly #work = new Map<string, Work>()
  /** By the id of a restore point that is being made. */
  readonly #clockWatches = new Map<string, ClockWatch>()
  /** By the name of a volume: the end of the last step that uses its copies. */
  readonly #queues = new Map<string, Promise<void>>()
  /**
   * By the name of a volume that may have copies: the restore points for which those were last sorted out.
   * Null until the disk has been read.
   */
  #copied: Map<string, string | null> | null = null

  constructor(deps: RestorePointRunnerDeps) {
    this.#deps = deps
    this.#controller = new Controller({ ...spec, pass: (signal) => this.#reconcile(signal) }, deps)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#controller[Symbol.dispose]()
    for (const { abort } of this.#work.values()) abort.abort()
    this.#endClockWatches([])
    await Promise.all(this.#queues.values())
  }

  async #reconcile(signal: AbortSignal): Promise<void> {
    const { node, catalog, self, clock } = this.#deps
    // A catalog from the disk may have phases that ended long ago.
    while (!node.isCurrent && !signal.aborted) await sleep(clock, 200, signal)
    if (signal.aborted) return

    const points = restorePointsOf(catalog())
      .map(([, point]) => point)
      .filter((point) => homesOf(point).includes(self))
    const requests = [...points.map((it) => this.#phaseOf(it)), ...this.#comparisonsWith(points)]
    this.#endClockWatches(points.filter(isBeingMade))

    for (const [id, { step, abort }] of this.#work) {
      if (requests.some((it) => it.id === id && it.step === step)) continue
      abort.abort()
      node.publish(`restore-point/${id}`, null)
      this.#work.delete(id)
    }

    // A step may need the room of the copies that have given way to it.
    await this.#removeUnusedCopies(points).finally(() => {
      if (signal.aborted) return
      for (const request of requests) if (!this.#work.has(request.id)) this.#begin(request)
    })
  }

  #phaseOf(point: RestorePoint): Request {
    const { Id: id, Step: step, Phase } = point
    const volumes = this.#ownVolumesOf(point)
    const making = (context: StepContext) => ({
      ...context,
      clockWatch: this.#clockWatches.getOrInsertComputed(id, () => watchClock(context.clock)),
    })
    const steps: Partial<Record<RestorePointPhase, Step>> = {
      copying: (context, report) =>
        copyWhileRunning(point, volumes, making(context), ({ refused: reasons, ...copies }) => {
          const refused = Object.entries(reasons).map(
            ([key, text]) => [key, shorten(text)] as const,
          )
          report({ refused: Object.fromEntries(refused), ...copies })
        }),
      finishing: async (context, report) => {
        this.#deps.node.publish(`restore-point/${id}`, { step: 0, begunStep: step })
        await finishRestorePoint(point, volumes, making(context))
        report({})
      },
      checking: (context, report) => checkRollback(point, volumes, context).then(() => report({})),
      preparing: (context, report) =>
        prepareRollback(point, volumes, context).then(() => report({})),
      installing: (context, report) => this.#install(point, context, report),
    }
    return {
      id,
      step,
      volumes,
      perform: steps[Phase] ?? null,
      isReplacement: Phase === 'installing',
    }
  }

  /** Lists the comparisons that concern this node's volumes. */
  #comparisonsWith(points: readonly RestorePoint[]): Request[] {
    const { catalog, self, node } = this.#deps
    const atHome = (ID: string): NamedVolume[] => {
      const volume = volumeById(catalog(), ID)
      return volume?.home === self ? [{ ID, Name: volume.name }] : []
    }

    return comparedMembersOf(catalog()).flatMap(({ id, body: { Deploy } }): Request[] => {
      if (Deploy.Comparison === undefined) return []
      const { Volumes, Listed = [], Step: step, ...rest } = Deploy.Comparison

      // A volume whose restore point has gone fails the comparison.
      const point = points.find(({ Id }) => Id === rest.RestorePoint)
      const copied = Volumes.flatMap(atHome).map(
        (it) => point?.Volumes.find(({ ID }) => ID === it.ID) ?? it,
      )
      const listed = Listed.flatMap((part) => atHome(part.ID).map((it) => ({ ...it, ...part })))
      if (copied.length + listed.length === 0) return []

      const onListing = (): void =>
        void node.publish(`restore-point/${id}`, { step: 0, begunStep: step })
      const perform: Step = async (context, report) =>
        report(await compareData({ ...rest, copied, listed }, context, onListing))
      return [{ id, step, volumes: copied, uncopied: listed, perform }]
    })
  }

  #begin({ id, step, volumes, uncopied = [], perform, isReplacement }: Request): void {
    const { node, access, log } = this.#deps
    const abort = new AbortController()
    this.#work.set(id, { step, abort })
    if (perform === null) return

    const report = (result: Report): void => {
      if (abort.signal.aborted) return
      if (result.error) log.warn({ reason: result.error }, 'a step of a restore point has failed')
      node.publish(`restore-point/${id}`, toJson({ step, ...result }))
    }
    const names = volumes.map(({ Name }) => Name)
    const run = async (): Promise<void> => {
      await waitForEngine({ ...this.#deps, signal: abort.signal })
      // A rollback is admitted for each attempt, so that an operator's restore can come in between.
      using admission = isReplacement
        ? null
        : await access.read([...names, ...uncopied.map(({ Name }) => Name)])
      const signal = AbortSignal.any([abort.signal, admission?.signal ?? abort.signal])
      signal.throwIfAborted()
      await perform({ ...this.#deps, signal }, report)
    }
    const reportFailure = (error: unknown): void => {
      const isCrowded = error instanceof CrowdedRollbackError
      const withoutRoom = isCrowded ? volumes.map(({ ID }) => ID) : []
      // The remedy for a long pause is one for backups. The deploy names its own.
      const { text, remedy } = toNodeError(error)
      const isLongPause = remedy?.code === dataRemedies.avoidPause.code
      report({ error: shorten(isLongPause ? text : describeFault(error)), withoutRoom })
    }
    this.#enqueue(names, () => run().catch(reportFailure))
  }

  /**
   * Exchanges the data. A volume on which that keeps failing is blocked and reported. The attempts go on
   * while the phase lasts, because some of the stack may have been rolled back already.
   */
  async #install(
    point: RestorePoint,
    context: StepContext,
    report: (result: Report) => void,
  ): Promise<void> {
    const { clock, signal } = context
    const { log } = this.#deps
    for (let attempt = 1; !signal.aborted; attempt++) {
      const isLast = attempt >= maxQuietAttempts
      // A report ends the rollback, so there is none while a volume cannot be blocked.
      const errors = await this.#attemptInstall(point, context, isLast).catch((error: unknown) =>
        log.error(
          { reason: describeFault(error) },
          'cannot keep tasks from a volume whose rollback has failed',
        ),
      )
      if (errors?.length === 0) return report({})
      if (errors && isLast) report({ error: shorten(errors.join('; ')) })
      await sleep(clock, isLast ? slowRetryMs : retryMs, signal)
    }
  }

  /** Returns the text of each volume's failure. */
  async #attemptInstall(
    point: RestorePoint,
    context: StepContext,
    isBlocking: boolean,
  ): Promise<string[]> {
    const { catalog, access, onChanged } = this.#deps
    const own = this.#ownVolumesOf(point)
    using _ = await access.replace(own.map(({ Name }) => Name))

    // An operator may have chosen other data since.
    const volumes = own.filter(({ ID, Epoch }) => volumeById(catalog(), ID)?.epoch === Epoch)
    const errors = []
    for (const failure of await installRollback(point, volumes, context)) {
      const blocks = isBlocking && !context.signal.aborted
      errors.push(blocks ? await blockVolume(point, failure, context) : failure.reason)
    }
    for (const { Name } of volumes) onChanged(Name)
    return errors
  }

  #endClockWatches(made: readonly RestorePoint[]): void {
    for (const [id, watch] of this.#clockWatches) {
      if (made.some(({ Id }) => Id === id)) continue
      watch[Symbol.dispose]()
      this.#clockWatches.delete(id)
    }
  }

  #ownVolumesOf({ Volumes }: RestorePoint): CopiedVolume[] {
    return Volumes.filter(({ Home }) => Home === this.#deps.self)
  }

  /** Removes the copies that no restore point has. While one is being made, any copy of its volumes may be its base. */
  async #removeUnusedCopies(points: readonly RestorePoint[]): Promise<void> {
    const { engine, catalog } = this.#deps
    const retainedIds = retainedIdsOf(catalog())
    const uses = points
      .filter(({ Id }) => retainedIds.has(Id))
      .flatMap((point) => this.#ownVolumesOf(point).map(({ Name }) => ({ Name, point })))
    const usesByName = Map.groupBy(uses, ({ Name }) => Name)

    const root = await engine.volumes.dataRoot()
    const copied = (this.#copied ??= new Map((await listCopies(root)).map((name) => [name, null])))
    const due: string[] = []
    for (const name of new Set([...copied.keys(), ...usesByName.keys()])) {
      const users = (usesByName.get(name) ?? []).map(({ point }) => point)
      const ids = users.some(isBeingMade) ? null : users.map(({ Id }) => Id).join()
      const isDue = ids !== null && ids !== copied.get(name)
      if (ids === '') copied.delete(name)
      else copied.set(name, ids)
      if (isDue) due.push(name)
    }

    // A volume whose step goes on must not hold up the others.
    const { idle = [], busy = [] } = Object.groupBy(due, (name) =>
      this.#queues.has(name) ? 'busy' : 'idle',
    )
    for (const names of [idle, ...busy.map((name) => [name])]) {
      if (names.length > 0) this.#enqueue(names, () => this.#removeCopies(root, names))
    }
  }

  /** Deletes the unused copies of these volumes from one launcher. After a failure, it tries each by itself. */
  async #removeCopies(root: string, names: readonly string[]): Promise<void> {
    const { catalog, log } = this.#deps
    try {
      const trees = []
      for (const name of names) {
        if (this.#copied?.get(name) === null) continue
        trees.push(...(await discardSavedCopies(volumePaths(root, name), retainedIdsOf(catalog()))))
      }
      await removeTrees(trees)
    } catch (error) {
      if (names.length > 1) {
        for (const name of names) await this.#removeCopies(root, [name])
        return
      }
      log.warn({ volume: names[0], reason: describeFault(error) }, 'cannot remove a restore point')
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

/** Waits while the engine does not answer, as after a reboot. The leader's limit ends the wait. */
async function waitForEngine({ engine, clock, signal }: StepContext): Promise<void> {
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

/** Lists the volumes whose directory has copies. */
async function listCopies(dataRoot: string): Promise<string[]> {
  const volumes = await readdir(join(dataRoot, 'volumes')).catch(() => [])
  const names: string[] = []
  for (const name of [...volumes, ...(await listKeptFolders(dataRoot))]) {
    if (await exists(savedCopiesRoot(volumePaths(dataRoot, name)))) names.push(name)
  }
  return names
}

const shorten = (text: string): string => text.slice(0, maxRestorePointErrorLength)
