// Keeps this node's tasks from writing to some places while a copy is finished.
import { dataRemedies } from '#model/remedies.ts'
import type { EngineVolumes, VolumeUser } from '../containers/engine-volumes.ts'
import { copyFault } from '../copy/programs.ts'
import { usersOfPlaces, type Place } from './place.ts'

/** The bound of a pause, for deploys and backups alike. */
export const maxPauseMs = 10_000

/** A pause of some containers, which `thaw` or the bound ends. */
export interface TaskPause {
  /** Aborts when the bound has thawed them. */
  readonly signal: AbortSignal
  /** Ends the pause. Resolves with whether the containers were paused until this call. */
  thaw(): Promise<boolean>
}

/** What a pause needs. */
export interface PauseContext {
  readonly engine: {
    readonly volumes: Pick<EngineVolumes, 'usersOf'>
    /** See `ContainerPauses.pause`. */
    pause(ids: readonly string[]): Promise<TaskPause>
  }
  readonly signal: AbortSignal
}

/** A step that needs the data at rest. `signal` aborts when that ends. */
export type QuietStep = (signal: AbortSignal) => Promise<void>

/** How often a step is tried while tasks start or stop. */
const maxAttempts = 3

/** Lists this node's tasks that have one of the places mounted for writing. */
export async function writersOf(
  places: readonly Place[],
  { engine }: Pick<PauseContext, 'engine'>,
): Promise<VolumeUser[]> {
  const users = await usersOfPlaces(engine.volumes, places)
  return users.filter(({ isOwnTask, isWriter }) => isOwnTask && isWriter)
}

/**
 * Runs a step while the writers of the places are paused, and repeats it if one has started or stopped meanwhile.
 *
 * @throws MeshError `volume/copy-failed`, also if the step has outlasted the bound; an EngineFault; or as `step`.
 */
export async function whilePaused(
  places: readonly Place[],
  step: QuietStep,
  context: PauseContext,
): Promise<void> {
  for (let attempt = 0; attempt < maxAttempts; attempt++) {
    if (await attemptPause(places, step, context)) return
  }
  throw copyFault('a task was started or stopped during the copy')
}

/** Returns whether the same writers were paused from before the step until after it. */
async function attemptPause(
  places: readonly Place[],
  step: QuietStep,
  context: PauseContext,
): Promise<boolean> {
  context.signal.throwIfAborted()
  const ids = (await writersOf(places, context)).map(({ id }) => id)
  const run = async (signal: AbortSignal): Promise<boolean> => {
    // A task that has started meanwhile may be what has failed the step.
    const failure = await step(signal).catch((error: Error) => error)
    signal.throwIfAborted()
    const now = await writersOf(places, context)
    const isSame =
      now.length === ids.length && now.every((it) => it.isPaused && ids.includes(it.id))
    if (isSame && failure) throw failure
    return isSame
  }
  if (ids.length === 0) return run(context.signal)

  const pause = await context.engine.pause(ids)
  const outcome = run(AbortSignal.any([context.signal, pause.signal]))
  await outcome.catch(() => {})
  if (await pause.thaw()) return outcome

  const names = places.map(({ name }) => name).join(', ')
  throw copyFault(
    `the copy did not end within a pause of ${maxPauseMs / 1000} s, so the tasks of ${names} were thawed`,
    dataRemedies.avoidPause,
  )
}
