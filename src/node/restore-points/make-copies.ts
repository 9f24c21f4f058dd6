// Makes this node's copies of a restore point: first while the tasks run, and then exact.
import pMap from 'p-map'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { humanBytes } from '#model/formats/units.ts'
import { maxCopiedBytes } from '#model/volumes/restore-point.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import type { VolumeEngine } from '../backup/run/volume-engine.ts'
import type { VolumeUser } from '../containers/engine-volumes.ts'
import { copyFault, runCopyProgram, usableBytes } from '../copy/programs.ts'
import type { FolderCopy } from './folder-copy.ts'

/** A volume of a restore point on this node. */
export interface LocalCopy {
  /** The id of the volume. */
  readonly id: string
  /** What `EngineVolumes.usersOf` needs to find its containers. */
  readonly sources: readonly string[]
  readonly directory: string
  readonly copy: FolderCopy
}

/** What the steps of a restore point use. `signal` aborts when the leader ends the phase. */
export interface CopyContext {
  readonly engine: Pick<VolumeEngine, 'volumes' | 'pause'>
  readonly clock: Clock
  readonly signal: AbortSignal
}

/** Longest time for which the last changes may hold up a task that runs. */
const maxPauseMs = 2000

/** That time on an overloaded machine. It ends before the process that pauses the tasks thaws them. */
const maxBusyPauseMs = 7000

/** Twice the number of programs that copy the last changes, and a margin. */
const programStarts = 10

/** Longest time for the last changes if no task runs. It is only reached if they are far more than expected. */
const maxFinishMs = 10_000

/** How often the changes are copied before a volume counts as too busy, and how often a pause is tried. */
const maxRounds = 3

/** Longest time for the size of a volume. A media library must not hold up a deploy. */
const maxMeasureMs = 30_000

const concurrency = 4

/**
 * Copies the volumes while their tasks run.
 *
 * @returns By volume id, why a volume cannot be part of the restore point.
 */
export async function copyWhileRunning(
  copies: readonly LocalCopy[],
  context: CopyContext,
): Promise<Record<string, string>> {
  const refused: Record<string, string> = {}
  const refuse =
    ({ id }: LocalCopy) =>
    (error: unknown) =>
      void (refused[id] = describeFault(error))

  let plannedBytes = 0
  for (const local of copies) {
    const added = await requireRoom(local, plannedBytes, context).catch(refuse(local))
    plannedBytes += added ?? 0
  }

  const fitting = copies.filter(({ id }) => refused[id] === undefined)
  await pMap(fitting, (it) => catchUp(it, context).catch(refuse(it)), { concurrency })
  return refused
}

/** Returns the bytes that a copy adds to the disk, if they fit beside `plannedBytes`. */
async function requireRoom(
  { copy, directory }: LocalCopy,
  plannedBytes: number,
  context: CopyContext,
): Promise<number> {
  using limit = deadline(context.clock, maxMeasureMs, context.signal, () =>
    copyFault('it has too many files'),
  )
  const { signal } = limit
  const [bytes, usedBytes] = await Promise.all([copy.liveBytes(signal), copy.usedBytes(signal)])
  if (bytes > maxCopiedBytes) {
    throw copyFault(
      `it has ${humanBytes(bytes)}, and the limit is ${maxCopiedBytes / 1024 ** 3} GiB`,
    )
  }

  const addedBytes = Math.max(0, bytes - usedBytes)
  if (plannedBytes + addedBytes > (await usableBytes(directory))) {
    throw copyFault(`the disk has no room for ${humanBytes(addedBytes)} more`)
  }
  return addedBytes
}

/** Copies the changes until that is quick enough for a pause. */
async function catchUp(local: LocalCopy, context: CopyContext): Promise<void> {
  const { clock, signal } = context
  let earlierMs = Infinity
  for (let round = 0; ; round++) {
    const startedMs = clock.monotonicMs()
    const tookMs = await local.copy.update(signal)
    if (tookMs <= maxPauseMs) return
    const roundMs = clock.monotonicMs() - startedMs
    if (tookMs < Infinity && tookMs <= (await pauseLimitMs(context))) return

    // A large file under writes is copied whole in each round, so further rounds only delay the deploy.
    const isHopeless = roundMs > Math.max(maxBusyPauseMs, earlierMs / 2)
    if (isHopeless || round === maxRounds) throw tooBusy(tookMs)
    earlierMs = roundMs
  }
}

const tooBusy = (tookMs: number): Error =>
  copyFault(
    `its last changes take ${(tookMs / 1000).toFixed(1)} s to copy, and visitors may wait only ${maxPauseMs / 1000} s for that`,
  )

/**
 * Returns how long the last changes may take. On a machine that is short of CPU, the start of the
 * programs alone exceeds `maxPauseMs`, and even an empty volume would get no restore point.
 */
async function pauseLimitMs({ clock, signal }: CopyContext): Promise<number> {
  const startedMs = clock.monotonicMs()
  await runCopyProgram('find', ['--version'], { signal, job: { access: 'none' } })
  const startsMs = programStarts * (clock.monotonicMs() - startedMs)
  return Math.round(Math.min(Math.max(maxPauseMs, startsMs), maxBusyPauseMs))
}

/** Pause between two updates of copies that wait for the deploy, as during a long pull. */
const refreshMs = 15_000

/** Keeps the last changes few, until the phase ends. */
export async function keepCurrent(
  copies: readonly LocalCopy[],
  { clock, signal }: CopyContext,
): Promise<void> {
  await sleep(clock, refreshMs, signal)
  while (!signal.aborted) {
    // The final copy meets a lasting failure again, and reports it.
    for (const { copy } of copies) await copy.update(signal).catch(() => {})
    await sleep(clock, refreshMs, signal)
  }
}

/**
 * Makes the copies exact at one instant, and flushes them.
 *
 * @throws MeshError `volume/copy-failed` if that takes too long, or if a task starts or stops meanwhile.
 */
export async function finishCopies(
  copies: readonly LocalCopy[],
  id: string,
  context: CopyContext,
): Promise<void> {
  const { signal } = context
  for (let round = 1; ; round++) {
    const failure = await copyAtOnce(copies, context).catch((error: Error) => error)
    if (failure === undefined) break
    if (round === maxRounds || signal.aborted) throw failure
    await forAll(copies, ({ copy }) => copy.update(signal))
  }
  await forAll(copies, ({ copy }) => copy.markFinished(id, signal))
}

async function copyAtOnce(copies: readonly LocalCopy[], context: CopyContext): Promise<undefined> {
  const { engine, clock } = context
  const listWriters = async (): Promise<VolumeUser[]> => {
    const users = await engine.volumes.usersOf(copies.flatMap(({ sources }) => sources))
    return users.filter(({ isOwnTask, isWriter }) => isOwnTask && isWriter)
  }
  const steps = await pMap(copies, ({ copy }) => copy.prepareFinish())
  const writers = await listWriters()

  // After a pause, the engine no longer grants a health check its start period.
  const starting = writers.find(({ isStarting }) => isStarting)
  if (starting !== undefined) throw copyFault(`task ${starting.name} is still starting`)

  const ids = writers.filter(({ isPaused }) => !isPaused).map(({ id }) => id)
  const limitMs = ids.length > 0 ? await pauseLimitMs(context) : maxFinishMs
  const pause = ids.length > 0 ? await engine.pause(ids) : null
  try {
    using limit = deadline(clock, limitMs, context.signal, () =>
      copyFault(`the last changes took more than ${limitMs / 1000} s to copy`),
    )
    await forAll(steps, (finish) => finish(limit.signal))

    const after = await listWriters()
    const isSame = after.length === writers.length && after.every(({ isPaused }) => isPaused)
    if (!isSame) throw copyFault('a task was started or stopped during the copy')
  } finally {
    await pause?.thaw()
  }
}

/** Runs a step for each item. After a failure it waits for the others, so that nothing writes later. */
export async function forAll<Item>(
  items: readonly Item[],
  step: (item: Item) => Promise<unknown>,
): Promise<void> {
  await pMap(items, step, { concurrency, stopOnError: false }).catch(
    ({ errors }: AggregateError) => {
      throw errors[0]
    },
  )
}
