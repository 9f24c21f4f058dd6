import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { describeFault, isFault, withRemedy } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { repositoriesOf, repositoryKind, runErrorOf, toRunError } from '#model/backup/repository.ts'
import { maxRunErrorLength, runRecordKey } from '#model/backup/run-record.ts'
import type { RunRecord, RunResult, StoredSnapshot } from '#model/backup/run-record.ts'
import { toJson } from '#model/catalog-object.ts'
import { toNodeError } from '#model/node-errors.ts'
import { wordRemedy } from '#model/remedies.ts'
import { volumeById } from '#model/volumes/volume.ts'
import { Controller } from '#platform/runtime/controller.ts'
import { untilAborted } from '#platform/runtime/deadline.ts'
import { removeTrees } from '../../copy/commands.ts'
import type { DataAccess } from '../../data/access.ts'
import { bindScratchRoot, copyRoot, scratchRoot } from '../../data/scratch-folders.ts'
import { interruption } from '../restic-errors.ts'
import type { Restic } from '../restic.ts'
import { BackupCopies } from './backup-copies.ts'
import { restoreMount } from './node-mounts.ts'
import { pruneBackups } from './prune-backups.ts'
import { isInterruption } from './repeat.ts'
import type { BackupContext, RunDeps, RunItem } from './run-context.ts'
import { takeBackups } from './take-backup.ts'
import { verifyBackups } from './trial-restore.ts'

/** What the runner needs of the daemon. */
export interface BackupRunnerDeps extends RunDeps {
  readonly node: Pick<MeshNode, 'publish' | 'watchCatalog' | 'isCurrent'>
  readonly access: DataAccess
  /**
   * Returns the driver for a repository on a target.
   *
   * @throws MeshError if this node has no access to the folder.
   */
  readonly openFolder: (target: string, folder: string, signal: AbortSignal) => Restic
}

type StepResult = RunResult | StoredSnapshot

const volumeQueue = 'volumes'
const spec = { name: 'backup runs', kinds: [repositoryKind], resyncMs: 2000 }

/**
 * Performs the runs that the catalog assigns to this node, and aborts those that it withdraws. It saves
 * nothing: a new daemon starts a run again.
 */
export class BackupRunner implements AsyncDisposable {
  readonly #deps: BackupRunnerDeps
  readonly #controller: Controller
  readonly #startedAtMs: number
  readonly #copies: BackupCopies
  /** The steps that this daemon has begun and that the catalog still has, with the keys of their records. */
  readonly #runs = new Map<string, { abort: AbortController; keys: Set<RecordKey> }>()
  /**
   * The last step of each queue of steps, by the queue's name. Only the steps that use a volume's
   * disk share a queue.
   */
  readonly #queues = new Map<string, Promise<void>>()

  constructor(deps: BackupRunnerDeps) {
    this.#deps = deps
    this.#startedAtMs = deps.clock.nowMs()
    this.#copies = new BackupCopies(deps.clock)
    this.#append(volumeQueue, () => this.#cleanUp())
    this.#controller = new Controller({ ...spec, pass: () => this.#reconcile() }, deps)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#controller[Symbol.dispose]()
    for (const { abort } of this.#runs.values()) abort.abort()
    await Promise.all(this.#queues.values())
  }

  #reconcile(): void {
    const { node, catalog, self } = this.#deps
    // A catalog from the disk may have runs that ended long ago.
    if (!node.isCurrent) return
    const items = repositoriesOf(catalog())
      .map((it) => (it.Restore ? { ...it, Run: it.Restore } : it))
      .filter((it): it is RunItem => it.Run?.Node === self)
    const wanted = Map.groupBy(items, (it) =>
      it.Run.Pruning ? runRecordKey(it.Run, it) : it.Run.ID,
    )
    for (const [id, { abort, keys }] of this.#runs) {
      if (wanted.has(id)) continue
      abort.abort()
      for (const key of keys) node.publish(key, null)
      this.#runs.delete(id)
    }
    for (const [id, group] of wanted) {
      const isPending = group.some(({ Run }) => Run.IsPending)
      if (!isPending && !this.#runs.has(id)) this.#enqueue(id, group)
    }

    if (this.#copies.hasAbandoned && !this.#queues.has(volumeQueue)) {
      this.#append(volumeQueue, () => this.#copies.removeAbandoned())
    }
  }

  #enqueue(id: string, items: readonly RunItem[]): void {
    const abort = new AbortController()
    const keys = new Set<RecordKey>()
    this.#runs.set(id, { abort, keys })
    const report = (item: RunItem, record: RunRecord | null): void => {
      if (abort.signal.aborted) return
      const key = runRecordKey(item.Run, item)
      keys.add(key)
      this.#deps.node.publish(key, record && toJson(record))
    }
    const [first] = items as [RunItem]
    this.#append(queueOf(first), () => this.#perform(items, abort.signal, report))
  }

  #append(name: string, step: () => Promise<void>): void {
    const perform = (): Promise<void> =>
      step().catch((error: unknown) => this.#controller.report(error))
    const end = (this.#queues.get(name) ?? Promise.resolve()).then(perform).then(() => {
      if (this.#queues.get(name) === end) this.#queues.delete(name)
    })
    this.#queues.set(name, end)
  }

  async #perform(
    items: readonly RunItem[],
    withdrawn: AbortSignal,
    report: (item: RunItem, record: RunRecord | null) => void,
  ): Promise<void> {
    const { log, access, openFolder, catalog } = this.#deps
    using admission = await access.read(items.flatMap((it) => volumeReadBy(it, catalog())))
    const signal = AbortSignal.any([withdrawn, admission.signal])
    const scope = new AsyncDisposableStack()
    const context: BackupContext = {
      ...this.#deps,
      signal,
      scope,
      isResumed: items.some(
        ({ Run, Interruptions }) =>
          Run.StartedAtMs < this.#startedAtMs ||
          (Run.Pruning ? Run.Pruning.IsRepeated : Interruptions?.[Run.Action]),
      ),
      open: (item, folder = item.Run.Folder) => openFolder(item.Target, folder, signal),
      copies: this.#copies,
      awaitInstant: () => {
        for (const item of items) report(item, { Result: 'copied' })
        return this.#awaitInstant(items[0]?.Run.ID, signal)
      },
      reportUploading: () => items.forEach((item) => report(item, { Result: 'uploading' })),
      requestStop: (held) => {
        for (const item of held) report(item, { Result: 'needs-stop' })
        return { [Symbol.dispose]: () => held.forEach((item) => report(item, null)) }
      },
    }

    const action = items[0]?.Run.Pruning ? 'prune' : items[0]?.Run.Action
    const results = await performStep(items, context).catch(
      (error: Error) => new Map(items.map((item) => [item, error])),
    )
    await scope
      .disposeAsync()
      .catch((err: unknown) => log.warn({ err }, 'cannot delete a scratch folder'))
    if (withdrawn.aborted) return

    for (const [item, outcome] of results) {
      // The leader repeats a backup that a replacement of its data has ended.
      const isCut = signal.aborted && !('Result' in outcome && outcome.Result === 'stored')
      const result = toResult(isCut ? interruption(describeFault(signal.reason)) : outcome)
      const fields = { action, target: item.Target, repository: item.Name, result: result.Result }
      if (result.Error === undefined) log.info(fields, 'backup run ended')
      else {
        const reason = withRemedy(result.Error, wordRemedy(runErrorOf(result)?.Remedy))
        log.warn({ ...fields, task: item.Run.ID, reason }, 'backup run failed')
      }
      report(item, result)
    }
  }

  /** Waits until the catalog has the time of a run's `Instant`. It does not poll, because the nodes must start together. */
  async #awaitInstant(id: string | undefined, signal: AbortSignal): Promise<void> {
    const { node, catalog } = this.#deps
    const { promise, resolve } = Promise.withResolvers<void>()
    const look = (): void => {
      const runs = repositoriesOf(catalog()).map(({ Run }) => Run)
      if (runs.some((run) => run?.ID === id && run?.Instant?.AtMs !== undefined)) resolve()
    }
    // The view has the change only after every listener has run.
    const stopWatching = node.watchCatalog(() => setImmediate(look))
    look()
    await untilAborted(signal, () => promise).finally(stopWatching)
  }

  async #cleanUp(): Promise<void> {
    const { engine, log } = this.#deps
    if (engine === null) return
    try {
      await engine.cleanUp()
      const dataRoot = await engine.volumes.dataRoot()
      await removeTrees([bindScratchRoot(dataRoot)])
      const names = await readdir(join(dataRoot, 'volumes'))
      await removeTrees(names.flatMap((it) => [scratchRoot(dataRoot, it), copyRoot(dataRoot, it)]))
    } catch (err) {
      log.debug({ err }, 'cannot look for what an interrupted backup has left')
    }
  }
}

/** Lists the volume whose data a step reads, if it reads any. */
function volumeReadBy(item: RunItem, catalog: CatalogReader): string[] {
  const { Run, Restore, Volume, DumpOf } = item
  const isReading = Run.Action === 'backup' && !Run.Pruning && Restore === undefined
  const name = DumpOf ? volumeById(catalog, DumpOf.VolumeID)?.name : Volume?.Name
  return isReading && name !== undefined ? [name] : []
}

/** Returns the name of the queue in which a step waits for its turn. */
function queueOf({ Run, Volume, Target }: RunItem): string {
  if (Run.Pruning) return Run.ID
  return Volume ? volumeQueue : `state/${Target}`
}

async function performStep(
  items: readonly RunItem[],
  context: BackupContext,
): Promise<ReadonlyMap<RunItem, StepResult | Error>> {
  const [first] = items as [RunItem]
  const { Run, Restore } = first
  if (Restore !== undefined) {
    await restoreMount(first, Restore, context)
    return new Map([[first, { Result: 'succeeded' }]])
  }
  if (Run.Pruning) return pruneBackups(items, context)
  return Run.Action === 'verify' ? verifyBackups(items, context) : takeBackups(items, context)
}

/** Converts the outcome of a step to its result, cut to the bounds of a record. */
function toResult(outcome: StepResult | Error): StepResult {
  const result: StepResult =
    'Result' in outcome
      ? outcome
      : {
          Result: isFault(outcome, 'backup/empty') ? 'empty' : 'failed',
          ...toRunError(toNodeError(outcome)),
          ...(isInterruption(outcome) && { IsInterrupted: true }),
        }
  const { Error: text } = result
  return text === undefined ? result : { ...result, Error: text.slice(0, maxRunErrorLength) }
}
