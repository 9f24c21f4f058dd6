// Follows moves, restores and drains until they end, and shows their progress.
import { withRemedy } from '#mesh/base/mesh-error.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { quoteTaskError, readNodeError } from '#model/node-errors.ts'
import { awaitsUndo } from '#model/remedies.ts'
import { isNotFound } from '../../api-client/client-error.ts'
import { LiveLines } from '../output/progress-view.ts'
import { nullIfTransient, pollUntil } from '../rollout/wait.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo, Session } from '../session/session.ts'

/** How long a task may take to start on the data, and the cluster may be without a leader. */
const maxWaitMs = 5 * 60_000
/**
 * How long a task may stay without a node after a transfer, before the command warns and ends. The
 * leader assigns a task as soon as the new home has reported its data.
 */
const placementMs = 10_000
/**
 * Longest wait for the leader to decide whether a drain moves a volume. The leader decides within
 * one pass, unless the drain has ended again or homes are turned off.
 */
const drainDecisionMs = 30_000
/** Longest wait of the command for a replica that is away. The drain itself waits without a limit. */
const maxMemberWaitMs = 10 * 60_000

/**
 * Shows the progress of volume transfers. On a terminal it redraws one line for each transfer.
 * Otherwise it prints a line every 10 %.
 */
class TransferProgressView {
  readonly #io: CliIo | null
  readonly #lines: LiveLines | null
  readonly #printed = new Map<string, string>()

  constructor(io: CliIo, isQuiet: boolean) {
    this.#io = isQuiet ? null : io
    this.#lines = io.isTerminal && !isQuiet ? new LiveLines(io) : null
  }

  show(volumes: readonly VolumeReport[]): void {
    const moving = volumes.filter(({ Transfer }) => Transfer !== undefined)
    const lines = [...Map.groupBy(moving, ({ Transfer }) => Transfer?.ID ?? '')].map(
      ([id, group]) => ({ id, text: `${namesOf(group)}: ${group[0]?.Transfer?.Summary}` }),
    )
    this.#printed.delete('')
    this.#print(lines)
  }

  showUnavailable(): void {
    this.#print([{ id: '', text: 'waiting for the cluster, which does not respond' }])
  }

  #print(lines: readonly { readonly id: string; readonly text: string }[]): void {
    if (this.#lines !== null) return this.#lines.render(lines.map(({ text }) => text))
    for (const { id, text } of lines) {
      const coarse = text.replace(/\d %/, '')
      if (this.#printed.get(id) !== coarse) this.#io?.out(`${text}\n`)
      this.#printed.set(id, coarse)
    }
  }
}

/** The names of volumes, separated by commas. */
export const namesOf = (volumes: readonly VolumeReport[]): string =>
  volumes.map(({ Name }) => Name).join(', ')

/**
 * Waits until a transfer has ended and the tasks of its volumes run again.
 *
 * @returns The volumes as they are afterwards.
 * @throws CommandError if it fails, if the tasks do not start, or if the user interrupts the wait.
 */
export async function waitForTransfer(
  session: Session,
  id: string,
  options: { readonly isQuiet?: boolean } = {},
): Promise<VolumeReport[]> {
  const volumes = await waitForData(session, id, options)
  await waitForTasks(session, volumes)
  return volumes
}

/** Like `waitForTransfer`, but it does not wait for the tasks. */
export async function waitForData(
  session: Session,
  id: string,
  { isQuiet = false } = {},
): Promise<VolumeReport[]> {
  const volumes = await followVolumes(
    session,
    { transfer: [id] },
    (listed) => listed.every(({ Transfer }) => Transfer?.ID !== id),
    { isQuiet },
  )
  const [first] = volumes
  if (first?.LastTransfer === undefined) {
    const why = 'another command has changed or removed the volume'
    throw new CommandError(exitCodes.error, { what: 'the transfer has not finished', why })
  }

  const { Cause, To, Error: error } = first.LastTransfer
  if (error !== undefined) {
    const cause = readNodeError(error, first.LastTransfer.Remedy)
    const outcome = awaitsUndo(first.LastTransfer.Remedy)
      ? 'so did its undo'
      : 'its data is unchanged'
    const what = `the ${Cause} of ${namesOf(volumes)} to ${To} failed, and ${outcome}`
    throw new CommandError(exitCodes.error, { what, ...cause })
  }
  return volumes
}

/**
 * Waits until the homes have taken over the data that was chosen, and the tasks run on it.
 *
 * @returns The volumes as they are afterwards.
 * @throws CommandError if the tasks do not start, or if the user interrupts the wait.
 */
export async function waitForSetup(
  session: Session,
  ids: readonly string[],
): Promise<VolumeReport[]> {
  const { client, io } = session
  const startedMs = io.nowMs()
  let volumes: VolumeReport[] = []
  const hasEnded = await pollUntil(io, async () => {
    const listing = Promise.all(ids.map((id) => client.call('GET /mesh/volumes/{}', id)))
    const isOverdue = io.nowMs() - startedMs > maxWaitMs
    const listed = await (isOverdue ? listing : listing.catch(nullIfTransient))
    if (listed === null) return false
    volumes = listed.flat()
    // Only a task creates a volume that a node lacks.
    const pending = volumes.find(({ IsSettingUp, State }) => IsSettingUp && State === 'in use')
    if (pending === undefined || !isOverdue) return pending === undefined
    const what = `volume ${pending.Name} was chosen, but its home has not set it up`
    const hint = `meshctl service ps --no-trunc ${pending.Services.join(' ')}`
    throw new CommandError(exitCodes.notConverged, { what, hint })
  })

  if (!hasEnded) {
    throw new CommandError(exitCodes.interrupted, { what: 'interrupted; the restore continues' })
  }
  await waitForTasks(session, volumes)
  return volumes
}

/**
 * Waits until every volume of a drained node has moved, or is known to stay. One that stays is only a
 * warning, because the node is drained all the same.
 *
 * @throws CommandError if another replica stays away for ten minutes, or if the user interrupts the wait.
 */
export async function waitForDrainedVolumes(session: Session, nodeId: string): Promise<void> {
  const { client, io } = session
  const isHere = ({ HomeID }: VolumeReport): boolean => HomeID === nodeId
  const used = (await client.call('GET /mesh/volumes', { query: { filters: '{}' } })).filter(
    (volume) => isHere(volume) && volume.Services.length > 0,
  )
  if (used.length === 0) return

  const ofNode = (listed: readonly VolumeReport[]): VolumeReport[] =>
    listed.filter(({ ID }) => used.some((volume) => volume.ID === ID))
  const deadlineMs = io.nowMs() + drainDecisionMs
  const isDecided = ({ NotMoved }: VolumeReport): boolean =>
    NotMoved !== undefined || io.nowMs() > deadlineMs
  const isSettled = (volume: VolumeReport): boolean =>
    !isHere(volume) || (!volume.Transfer && !volume.DrainWait && isDecided(volume))

  const filters = { name: used.map(({ Name }) => Name) }
  const followMemberWaits = memberWaitFollower(io)
  const all = await followVolumes(session, filters, (listed) => {
    followMemberWaits(ofNode(listed))
    return ofNode(listed).every(isSettled)
  })

  for (const volume of ofNode(all)) {
    const { Name, Home, NotMoved = 'the drain has ended', Services, Problems } = volume
    if (!isHere(volume)) io.out(`volume ${Name} is now on ${Home}\n`)
    else {
      const effect = withRemedy(
        `a task of ${Services.join(', ')} waits for it`,
        Problems.find(({ Severity }) => Severity === 'error')?.Remedy ??
          `meshctl volume move ${Name} NODE`,
      )
      // The leader has quoted what a node wrote in the reason, so a remedy in it is meshd's own.
      io.err(`warning: volume ${Name} stays on ${Home}: ${NotMoved}; ${effect}\n`)
    }
  }

  const moved = ofNode(all).filter((volume) => !isHere(volume))
  await waitForTasks(session, moved)
}

/**
 * Returns a function that takes each listing of a drained node's volumes, and says once which
 * replicas the drain waits for. That function throws if the wait has lasted for too long.
 */
function memberWaitFollower(io: CliIo): (volumes: readonly VolumeReport[]) => void {
  const printed = new Set<string>()
  let sinceMs = io.nowMs()
  return (volumes) => {
    const waits = volumes.flatMap(({ DrainWait }) => DrainWait ?? [])
    const [first] = waits
    if (first === undefined || volumes.some(({ Transfer }) => Transfer)) sinceMs = io.nowMs()

    for (const { Problem, Remedy } of waits) {
      if (!printed.has(Problem)) io.err(`${Problem}\n  try: ${Remedy}\n`)
      printed.add(Problem)
    }

    if (first === undefined || io.nowMs() - sinceMs < maxMemberWaitMs) return
    const what = 'the drained node still runs tasks; the drain continues'
    throw new CommandError(exitCodes.notConverged, { what, why: first.Problem, hint: first.Remedy })
  }
}

/**
 * Shows the progress of the volumes that `filters` select until `isDone`, and returns them.
 *
 * @throws CommandError if the user interrupts the wait.
 */
export async function followVolumes(
  { client, io }: Session,
  filters: Record<string, string[]>,
  isDone: (volumes: readonly VolumeReport[]) => boolean,
  { isQuiet = false } = {},
): Promise<VolumeReport[]> {
  const view = new TransferProgressView(io, isQuiet)
  let volumes: VolumeReport[] = []
  let respondedAtMs = io.nowMs()
  const poll = async (): Promise<boolean> => {
    const listing = client.call('GET /mesh/volumes', {
      query: { filters: JSON.stringify(filters) },
    })
    const isOverdue = io.nowMs() - respondedAtMs > maxWaitMs
    const listed = await (isOverdue ? listing : listing.catch(nullIfTransient))
    if (listed === null) {
      view.showUnavailable()
      return false
    }
    respondedAtMs = io.nowMs()
    volumes = listed
    view.show(listed)
    return isDone(listed)
  }
  if (await pollUntil(io, poll, () => volumes.length)) return volumes
  const hint = 'meshctl volume ls shows the progress'
  const work = volumes.some(({ DrainWait }) => DrainWait) ? 'drain' : 'copy'
  throw new CommandError(exitCodes.interrupted, {
    what: `interrupted; the ${work} continues`,
    hint,
  })
}

/**
 * Waits until the tasks of the volumes' services run. A task that no node can take only causes a
 * warning, because it may have waited before too.
 */
export async function waitForTasks(
  { client, io }: Session,
  volumes: readonly VolumeReport[],
): Promise<void> {
  const service = [...new Set(volumes.flatMap(({ Services }) => Services))]
  if (service.length === 0) return

  const startedMs = io.nowMs()
  await pollUntil(io, async () => {
    const tasks = await client
      .call('GET /tasks', { query: { filters: { service } } })
      .catch((error: unknown) => (isNotFound(error) ? [] : nullIfTransient(error)))
    const waiting = (tasks ?? []).filter(
      ({ DesiredState, Status }) =>
        ['ready', 'running'].includes(DesiredState) &&
        !['running', 'complete'].includes(Status.State),
    )
    const starting = waiting.find(({ NodeID }) => volumes.some(({ HomeID }) => HomeID === NodeID))
    const unplaced = waiting.find(({ NodeID }) => !NodeID)

    const waitedMs = io.nowMs() - startedMs
    if (tasks !== null && starting === undefined) {
      if (unplaced === undefined) return true
      if (waitedMs < placementMs) return false
      io.err(`warning: a task of ${service.join(', ')} waits: ${unplaced.Status.Err}\n`)
      return true
    }

    if (waitedMs < maxWaitMs) return false
    throw new CommandError(exitCodes.notConverged, {
      what: `the data of ${namesOf(volumes)} has arrived, but a task does not run`,
      ...(starting?.Status.Err && { why: quoteTaskError(starting.Status.Err) }),
      hint: `meshctl service ps ${service.join(' ')}`,
    })
  })
}
