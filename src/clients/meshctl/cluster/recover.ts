// `cluster recover`: the state and then every volume of a lost cluster.
import { randomUUID } from 'node:crypto'
import pMap from 'p-map'
import { quoteShellWord } from '#model/formats/shell-words.ts'
import { countOf, listOf } from '#model/formats/words.ts'
import { imageTitle } from '#model/images/report.ts'
import type {
  LostMount,
  LostVolume,
  RecoveryPlan,
  VolumeRestorePlan,
} from '#model/responses/recovery.ts'
import { isTransient } from '../../api-client/client-error.ts'
import { readPassword } from '../backup/targets.ts'
import { describeAge, parseBackupTime } from '../flags/backup-time.ts'
import { setServicesState } from '../service/start-stop.ts'
import { CommandError, exitCodes, formatError, toCommandError } from '../session/command-error.ts'
import { createRepeat, type Repeat } from '../session/repeat.ts'
import { readText } from '../session/read-text.ts'
import { confirm, printWarnings, type Session } from '../session/session.ts'
import { chooseImages, withSavedImages } from '../volume/restore-images.ts'
import { restoreMount } from '../volume/restore-mount.ts'
import {
  describeBackup,
  describeChangedImage,
  describeSources,
} from '../volume/describe-restore.ts'
import { startConfirmed } from '../volume/restore.ts'
import { findUndecidedRun } from '../volume/shrunken-run.ts'
import { waitForData } from '../volume/wait-transfer.ts'

interface RecoverFlags {
  readonly credentials?: string
  readonly passwordFile?: string
  readonly at?: string
  readonly drill?: boolean
  readonly yes?: boolean
}

/** Notes a volume that is left without its data. It throws if the operator has interrupted the command. */
type OnFailure = (name: string, cause: unknown) => void

/** A session whose `repeat` runs a step again while the cluster or the target is unavailable. */
interface RecoverySession extends Session {
  readonly repeat: Repeat
  /** The id of this command in its failovers. */
  readonly command: string
}

/**
 * How long a step is repeated while the cluster or the target is unavailable. It is enough for a
 * reboot, or for a new leader.
 */
const maxOutageMinutes = 2
/** Most volumes whose backups are looked up at once. Each costs a run of restic. */
const maxConcurrentPlans = 4

/**
 * `cluster recover`: restores the state of a lost cluster from the backup target at `Address`, and
 * then its mounts and volumes. It waits for the data, and not for the tasks.
 *
 * @throws CommandError if the operator does not confirm, or a volume is left without its data.
 */
export async function recoverCluster(
  plainSession: Session,
  Address: string,
  flags: RecoverFlags,
): Promise<void> {
  const repeat = createRepeat(plainSession, { maxOutageMinutes, isInterruption: isTransient })
  const session: RecoverySession = { ...plainSession, repeat, command: randomUUID() }
  const { client, io } = session
  // A daemon that is absent, or in no cluster, is an error at once.
  const { Swarm } = await client.call('GET /info')
  if (Swarm.LocalNodeState !== 'active') await client.call('GET /swarm')

  const { credentials: file, passwordFile } = flags
  const Credentials = file && (await readText(file))
  const Password = passwordFile
    ? await readPassword(session, passwordFile)
    : (await io.readSecret('Password of the target: ')).trim()
  const At = parseBackupTime(flags.at, io.nowMs())
  const request = { Address, Password, Credentials, At, IsDrill: flags.drill }

  // Without `Confirmed`, the request only returns the plan.
  const plan = await repeat(() => client.call('POST /mesh/recovery', { body: request }))
  io.out(`${describePlan(plan, flags).join('\n')}\n`)
  const missing = `these nodes have not joined: ${plan.MissingNodes.join(', ')}. They get their labels when they do, but their volumes go to other nodes`
  printWarnings(session, { Warnings: plan.Warnings ?? [] })
  if (plan.MissingNodes.length > 0) printWarnings(session, { Warnings: [missing] })
  if (flags.yes !== true) await confirm(session, 'Continue?')

  // Restore the state.
  const body = { ...request, Confirmed: plan.Snapshot }
  const carryOut = () => repeat(() => client.call('POST /mesh/recovery', { body }))
  let done = await carryOut()
  if (done.Takeover !== undefined) {
    io.out('Created a new cluster on this node.\n')
    done = await carryOut()
  }
  if (!plan.IsResumed) io.out('Restored the state. Services with volumes wait for their data.\n')
  const { Mounts = [], Warnings = [] } = done
  printWarnings(session, { Warnings: Warnings.filter((it) => !plan.Warnings?.includes(it)) })
  await repeat(() => warnOfMounts(session, Mounts))
  const pushAgain = await repeat(() => describeMissingImages(session))
  printWarnings(session, { Warnings: pushAgain })

  // Restore the data. A volume that fails does not stop the others.
  const lost = done.Volumes.filter(
    ({ ID, FoundOn, NeedsAdoption }) => (!FoundOn || NeedsAdoption) && !isOnOtherWorker(plan, ID),
  )
  const failures: { readonly name: string; readonly error: CommandError }[] = []
  const fail: OnFailure = (name, cause) => {
    const error = toCommandError(cause)
    if (error.exitCode === exitCodes.interrupted) throw error
    failures.push({ name, error })
  }
  // Data that is newer than the chosen state may need other images or secrets than that has.
  const at = At === undefined ? undefined : plan.TakenAt
  const changed = chooseImages(session, await planFailovers(session, lost, at), { images: true })
  // The images return before any data, so that no service has to wait for the volumes of others.
  await withSavedImages(session, changed, () => Promise.resolve(), { detach: true })
  await restoreMounts(session, Mounts, at, fail)
  await restoreVolumes(session, lost, plan, at, fail)

  const images = pushAgain.length > 0 ? ', except for the images named above' : ''
  if (failures.length === 0) io.out(`The cluster is recovered${images}.\n`)
  const steps = remainingSteps(plan, done).map((step) => `  ${step}\n`)
  if (!flags.drill) io.out(`Left to do:\n${steps.join('')}`)
  if (failures.length === 0) return

  for (const text of new Set(failures.map(({ error }) => formatError(error)))) io.err(text)
  throw new CommandError(exitCodes.error, {
    what: `the state is restored, but not ${failures.map(({ name }) => `volume ${name}`).join(', ')}`,
    why: 'see above; the services of these volumes wait',
    hint: 'remove the cause and repeat this command, or use `meshctl volume restore`',
  })
}

/** Whether a worker that still runs in the lost cluster has a volume. Its data is newer than any backup. */
const isOnOtherWorker = ({ Volumes, Takeover }: RecoveryPlan, id: string): boolean =>
  Volumes.some(({ ID, FoundOn = '' }) => ID === id && Takeover?.Workers.includes(FoundOn))

/** Lists what only the operator can do after a recovery. */
function remainingSteps({ Takeover }: RecoveryPlan, done: RecoveryPlan): string[] {
  const workers = Takeover?.Workers ?? []
  const absent = done.MissingNodes.filter((name) => !workers.includes(name))
  const steps = [
    workers.length > 0 &&
      `Run \`meshctl swarm leave\` on ${listOf(workers)}, and join again. Volumes there wait for that.`,
    'Point your DNS records or your load balancer at this cluster.',
    'Add the users of remote access again.',
    absent.length > 0 &&
      (done.StopsFormerNodes
        ? `Join ${listOf(absent)} again. A former node stops its tasks once it reaches this one.`
        : `Keep ${listOf(absent)} away from visitors, because a former node would start its tasks again.`),
    '`meshctl service ls` shows when the tasks run.',
  ]
  return steps.filter((step) => step !== false)
}

/** Returns a warning that names the services' pushed images which no manager has, or no warning. */
async function describeMissingImages({ client }: Session): Promise<string[]> {
  const images = await client.call('GET /mesh/images', { query: { copies: true } })
  const names = images
    .filter(({ Services, Copies }) => Services.length > 0 && !Copies?.IsAvailable)
    .map(imageTitle)
  if (names.length === 0) return []
  return [
    `the backups lack these images, so deploy them again with \`meshctl stack deploy --build\`: ${[...new Set(names)].join(', ')}`,
  ]
}

/**
 * Warns of each mount of `mesh.backup.include` that has backups but is not restored, because no
 * service was using it.
 */
async function warnOfMounts(session: Session, awaited: readonly LostMount[]): Promise<void> {
  const reports = await session.client.call('GET /mesh/backups')
  const names = new Set(
    reports.flatMap((it) => (it.Mount && it.Backups[0] && it.Volume?.Name) ?? []),
  )
  for (const { Name, Services, IsSettled } of awaited) {
    if (IsSettled || Services.length > 0) names.delete(Name)
  }
  const Warnings = [...names].map(
    (name) =>
      `${name} is no kept volume, so it was not restored; stop its service, and run \`meshctl volume restore ${name}\``,
  )
  printWarnings(session, { Warnings })
}

/**
 * Restores the mounts of `mesh.backup.include`, and starts each service that the recovery has
 * stopped once all of its mounts are back.
 */
async function restoreMounts(
  session: RecoverySession,
  mounts: readonly LostMount[],
  at: string | undefined,
  fail: OnFailure,
): Promise<void> {
  const ready = new Set(mounts.flatMap(({ Services }) => Services))
  for (const { Name, Services, IsSettled, HasData } of mounts) {
    if (IsSettled || Services.length === 0) continue
    try {
      if (HasData) {
        const what = `${Name} has data, which may be newer than the backup`
        const hint = `run \`meshctl volume restore ${Name}\` to replace it, and repeat this command`
        throw new CommandError(exitCodes.conflict, { what, hint })
      }
      const flags = { yes: true, ...(at && { at }) }
      if (!(await session.repeat(() => restoreMount(session, Name, flags, describeBackup)))) {
        throw new CommandError(exitCodes.conflict, { what: `${Name} is a kept volume now` })
      }
    } catch (error) {
      fail(Name, error)
      for (const name of Services) ready.delete(name)
      const warning = `${Name} was not restored, so its services stay stopped; if it has its data already, run \`meshctl service start ${Services.join(' ')}\``
      printWarnings(session, { Warnings: [warning] })
    }
  }
  if (ready.size > 0) await setServicesState('start', session, [...ready], { detach: true })
}

const describeTakeover = ({ Managers }: NonNullable<RecoveryPlan['Takeover']>): string =>
  `No manager answers (${listOf(Managers)}). This node stops its tasks, leaves that cluster for good, and creates a new one.`

function describePlan(plan: RecoveryPlan, { drill }: RecoverFlags): string[] {
  const counts = Object.entries(plan.Counts).map(([kind, count]) => countOf(count, kind))
  return [
    `The backup of the state is ${describeAge(plan.TakenAt, plan.Now)}: ${counts.join(', ')}.`,
    ...(plan.IsResumed ? ['This cluster has that state already, and keeps its own.'] : []),
    ...(plan.Takeover ? [describeTakeover(plan.Takeover)] : []),
    ...plan.Volumes.map((volume) => describeVolume(volume, plan.Now)),
    drill
      ? `All services will start, but this cluster will not write to ${plan.Target}.`
      : `All services will start, and backups to ${plan.Target} continue. The earlier ones stay.`,
  ]
}

/**
 * Returns a warning for each backup of a volume that is newer than the restored state. The leader
 * backs up the state after each backup of a volume, unless that failed or was too late.
 */
const warnOfOlderState = (
  state: Pick<RecoveryPlan, 'TakenAt'>,
  { Backups }: VolumeRestorePlan,
): string[] =>
  Backups.filter(({ TakenAt }) => Date.parse(TakenAt) > Date.parse(state.TakenAt)).map(
    ({ Volume }) =>
      `the backup of ${Volume} is newer than that of the state. If its services or secrets changed in between, repeat that change, or run \`meshctl volume restore ${Volume} --at ${state.TakenAt}\``,
  )

type Tie = NonNullable<LostVolume['TiedBy']>

const describeTie = ({ Service, Constraint }: Tie): string =>
  `no node fits the constraint ${Constraint} of ${Service}`

const adviseOnTie = ({ Service, Constraint }: Tie): string =>
  `run \`meshctl service update --detach --constraint-rm ${quoteShellWord(Constraint)} ${Service}\` or join a node that fits, and repeat this command`

function describeVolume(
  { Name, FoundOn, NeedsAdoption, BackupAt, HasShrunkenRun, TiedBy }: LostVolume,
  now: string,
): string {
  if (!FoundOn && BackupAt === undefined) {
    return `The state lists no backup of volume ${Name}, so it waits unless the target has one.`
  }
  if (TiedBy !== undefined) {
    return `Volume ${Name} is not restored yet, because ${describeTie(TiedBy)}. Afterwards, ${adviseOnTie(TiedBy)}.`
  }
  if (!FoundOn && HasShrunkenRun) {
    return `Volume ${Name} waits for your choice, because its last run has a shrunken backup.`
  }
  if (!FoundOn) {
    return `Volume ${Name} gets the data of its last backup, which is at most ${describeAge(BackupAt ?? '', now)}.`
  }
  if (NeedsAdoption) {
    return `Volume ${Name} waits for your choice, because ${FoundOn} reports a copy.`
  }
  return `Volume ${Name} still has its data on ${FoundOn}. Repeat any change to its services or secrets that the state lacks.`
}

/** Returns the plans for the volumes that still wait for their backups. The restore itself reports a failure. */
async function planFailovers(
  { client, command }: RecoverySession,
  volumes: readonly LostVolume[],
  At: string | undefined,
): Promise<VolumeRestorePlan[]> {
  const plan = ({ ID, NodeID: Node }: LostVolume): Promise<VolumeRestorePlan | null> =>
    client
      .call('POST /mesh/volumes/{}/failover', ID, { query: { command }, body: { At, Node } })
      .catch(() => null)
  const waiting = volumes.filter(({ FoundOn }) => FoundOn === undefined)
  const plans = await pMap(waiting, plan, { concurrency: maxConcurrentPlans })
  return plans.filter((it) => it !== null).filter(({ ShrunkenRun }) => ShrunkenRun === undefined)
}

const timeOf = ({ BackupAt }: LostVolume): number => Date.parse(BackupAt ?? '') || 0

/**
 * Restores volumes from their backups. It starts all transfers before it waits for any, because a
 * service may need another service to be healthy.
 */
async function restoreVolumes(
  session: RecoverySession,
  volumes: readonly LostVolume[],
  state: Pick<RecoveryPlan, 'TakenAt'>,
  At: string | undefined,
  fail: OnFailure,
): Promise<void> {
  const { client, io, command } = session
  const transfers = new Map<string, string>()
  const start = async ({ ID, Name, NodeID, FoundOn, TiedBy }: LostVolume): Promise<void> => {
    if (FoundOn !== undefined) throw undecided(Name, FoundOn)
    // It may have started with another volume of its task, or in an earlier attempt.
    const [current] = await client.call('GET /mesh/volumes/{}', ID)
    if (current?.Transfer !== undefined) transfers.set(current.Transfer.ID, Name)
    if (current?.Transfer !== undefined || current?.Home !== current?.HomeID) return

    if (TiedBy !== undefined) {
      const cause = { why: describeTie(TiedBy), hint: adviseOnTie(TiedBy) }
      throw new CommandError(exitCodes.conflict, {
        what: `no node can take volume ${Name}`,
        ...cause,
      })
    }

    const request = { At, Node: NodeID }
    const options = { query: { command }, body: request }
    const plan = await client.call('POST /mesh/volumes/{}/failover', ID, options)
    const undecidedRun = findUndecidedRun(plan)
    if (undecidedRun !== null) throw undecidedRun
    // The first plan may have failed, so that this image has not returned.
    const [changed] = plan.ChangedImages ?? []
    if (changed) throw new CommandError(exitCodes.conflict, { what: describeChangedImage(changed) })

    for (const line of describeSources(plan)) io.out(`${line}\n`)
    printWarnings(session, {
      Warnings: [...plan.Warnings, ...warnOfOlderState(state, plan)],
    })
    const { TransferID } = await startConfirmed(session, 'failover', ID, request, plan)
    if (TransferID !== undefined) transfers.set(TransferID, Name)
  }

  // The first volume of a task chooses the run, so one whose last good backup is old must not be the first.
  const newestFirst = volumes.toSorted((a, b) => timeOf(b) - timeOf(a))
  // Volumes that have no node yet come last, so that a member does not take the node of another member.
  for (const volume of newestFirst.toSorted((a, b) => Number(!a.NodeID) - Number(!b.NodeID))) {
    await session.repeat(() => start(volume)).catch((error: unknown) => fail(volume.Name, error))
  }

  for (const [id, name] of transfers) {
    try {
      for (const { Name, Home } of await waitForData(session, id)) {
        io.out(`Restored ${Name} on ${Home}.\n`)
      }
    } catch (error) {
      fail(name, error)
    }
  }
}

const undecided = (name: string, node: string): CommandError =>
  new CommandError(exitCodes.conflict, {
    what: `${node} reports a copy of volume ${name}, which may be newer than the backup`,
    why: 'it cannot prove that it was the home, or a constraint excludes it',
    hint: `run \`meshctl volume restore ${name} --from ${node}\` if it had the data, or else take a backup that \`meshctl volume inspect ${name}\` lists`,
  })
