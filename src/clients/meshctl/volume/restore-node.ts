// `volume restore node/NAME`: the failover of all volumes that wait for a lost node.
import { randomUUID } from 'node:crypto'
import type { BackupFilter, VolumeRestorePlan } from '#model/responses/recovery.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { parseBackupTime } from '../flags/backup-time.ts'
import {
  CommandError,
  exitCodes,
  formatError,
  toCommandError,
  usageError,
} from '../session/command-error.ts'
import { confirm, printWarnings, type Session } from '../session/session.ts'
import {
  describeChangedImage,
  describeEffect,
  describeSources,
  warningsOf,
} from './describe-restore.ts'
import type { RestoreFlags } from './restore-mount.ts'
import { findUndecidedRun } from './shrunken-run.ts'
import { namesOf, waitForTransfer } from './wait-transfer.ts'

/** The failover of one task's volumes. */
interface TaskFailover {
  /** The volume that the requests name. */
  readonly volume: VolumeReport
  readonly plan: VolumeRestorePlan
}

/** Runs a step for one volume. A failure is printed and noted, and does not stop the other volumes. */
type AttemptStep = (volume: VolumeReport, step: () => Promise<void>) => Promise<void>

/**
 * Fails over the volumes of a lost node from their backups, after one plan and one question. A repeated
 * command does only what is missing.
 *
 * @throws CommandError if the node is up, the operator does not confirm, or a failover fails.
 */
export async function restoreNode(
  session: Session,
  node: string,
  flags: RestoreFlags,
): Promise<void> {
  const { io } = session
  rejectVolumeFlags(flags)
  const filter = { At: parseBackupTime(flags.at, io.nowMs()), Target: flags.target }
  const volumes = await listLostVolumes(session, node)

  const failed = new Set<VolumeReport>()
  const printed = new Set<string>()
  const fail = (volume: VolumeReport, error: CommandError): void => {
    const text = formatError(error)
    if (!printed.has(text)) io.err(text)
    printed.add(text)
    failed.add(volume)
  }
  const attempt: AttemptStep = (volume, step) =>
    step().catch((cause: unknown) => {
      const error = toCommandError(cause)
      if (error.exitCode === exitCodes.interrupted) throw error
      fail(volume, error)
    })

  // Show the plan, and ask.
  const failovers: TaskFailover[] = []
  for (const failover of await planFailovers(session, volumes, filter, attempt)) {
    const undecided = findUndecidedRun(failover.plan, flags)
    if (undecided === null) failovers.push(failover)
    else fail(failover.volume, undecided)
  }
  const others = volumes.filter((volume) => !isPlanned(failovers, volume))
  const lines = [
    ...failovers.flatMap(({ plan }) => [...describeSources(plan), `  ${describeEffect(plan)}`]),
    ...others.map(describeOther),
  ]
  for (const line of lines) io.out(`${line}\n`)
  printWarnings(session, {
    Warnings: [
      ...new Set(
        failovers.flatMap(({ plan }) => [
          ...warningsOf(plan),
          ...(plan.ChangedImages ?? []).map(describeChangedImage),
        ]),
      ),
    ],
  })
  if (failovers.length > 0 && flags.yes !== true) await confirm(session, 'Continue?')

  // Start all transfers before waiting for any, because a service may need another to be healthy.
  const transfers = new Map<string | undefined, VolumeReport>()
  for (const volume of others) {
    if (volume.Failover === 'running') transfers.set(volume.Transfer?.ID, volume)
  }
  for (const failover of failovers) {
    await attempt(failover.volume, async () => {
      transfers.set(await startFailover(session, failover), failover.volume)
    })
  }

  for (const [id = '', volume] of transfers) {
    await attempt(volume, async () => {
      const restored = await waitForTransfer(session, id)
      io.out(`Restored ${namesOf(restored)} on ${restored[0]?.Home}.\n`)
    })
  }

  const undecided = others.filter(({ Failover }) => Failover === 'manual')
  if (failed.size === 0 && undecided.length === 0) return
  throw new CommandError(exitCodes.error, {
    what: `services still wait for ${namesOf([...failed, ...undecided])}`,
    why: 'see above',
    hint: 'remove the cause and repeat this command, or restore each of these volumes by its name',
  })
}

function rejectVolumeFlags(flags: RestoreFlags): void {
  const flag = (['from', 'empty', 'only', 'as', 'node', 'images'] as const).find(
    (name) => flags[name],
  )
  if (flag === undefined) return
  throw usageError(`--${flag} applies to one volume; node/NAME takes only --at TIME and --target`)
}

/**
 * Lists the volumes of a lost node, which is given by its name or id.
 *
 * @throws CommandError if it has none, or is up.
 */
async function listLostVolumes({ client }: Session, node: string): Promise<VolumeReport[]> {
  const all = await client.call('GET /mesh/volumes', { query: { filters: '{}' } })
  const onNode = all.filter(
    ({ Home, HomeID, RemovedHome }) => Home !== '' && [Home, HomeID, RemovedHome].includes(node),
  )
  if (onNode.length === 0) {
    const hint = '`meshctl volume ls` shows the home of each volume'
    throw new CommandError(exitCodes.notFound, { what: `no volume has its home on ${node}`, hint })
  }

  // A new machine may have the name of the lost node.
  const lost = onNode.filter(({ Failover }) => Failover !== undefined)
  if (lost.length > 0) return lost
  throw new CommandError(exitCodes.conflict, {
    what: `the manager does not report ${node} as lost`,
    why: 'a node that is up has newer data than any backup',
    hint: `\`meshctl node update --availability drain ${node}\` moves its volumes`,
  })
}

const isPlanned = (failovers: readonly TaskFailover[], { ID }: VolumeReport): boolean =>
  failovers.some(({ plan }) => plan.VolumeIDs.includes(ID))

/** Asks the manager for the plan of each task's volumes. It changes nothing. */
async function planFailovers(
  { client }: Session,
  volumes: readonly VolumeReport[],
  body: BackupFilter,
  attempt: AttemptStep,
): Promise<TaskFailover[]> {
  // The first volume of a task chooses the run of backups, so the volume with the newest comes first.
  const candidates = volumes
    .filter(({ Failover }) => Failover === 'possible')
    .toSorted((a, b) => (b.LastBackupAt ?? '').localeCompare(a.LastBackupAt ?? ''))

  const failovers: TaskFailover[] = []
  const query = { command: randomUUID() }
  for (const volume of candidates) {
    if (isPlanned(failovers, volume)) continue
    await attempt(volume, async () => {
      const plan = await client.call('POST /mesh/volumes/{}/failover', volume.ID, { query, body })
      // Each plan is made without the others, so all would name the same node. The manager chooses again
      // at the start, unless the operator has to prepare a folder on the planned node.
      const needsFolder = volumes.some(({ ID, Device }) => Device && plan.VolumeIDs.includes(ID))
      failovers.push({ volume, plan: needsFolder ? plan : { ...plan, Node: '', NodeID: '' } })
    })
  }
  return failovers
}

/** Starts a failover with exactly the backups of its plan, and returns the id of its transfer. */
async function startFailover(
  session: Session,
  { volume, plan }: TaskFailover,
): Promise<string | undefined> {
  const body = { Node: plan.NodeID || undefined, Confirmed: plan.Backups }
  const started = await session.client.call('POST /mesh/volumes/{}/failover', volume.ID, { body })
  printWarnings(session, { Warnings: started.Warnings.filter((it) => !plan.Warnings.includes(it)) })
  return started.TransferID
}

/** Says why the command starts no failover for a volume. */
function describeOther({ Name, Failover, Problems, LastBackupAt }: VolumeReport): string {
  if (Failover === 'running') return `Volume ${Name} is already being restored.`
  const leftAlone = `Volume ${Name} is left alone, because`
  if (Failover === 'unused') return `${leftAlone} no service waits for it.`
  if (Failover === 'possible') return `${leftAlone} of the error above.`

  const remedy = Problems[0]?.Remedy ?? `meshctl volume inspect ${Name}`
  if (Failover === 'member') {
    return `${leftAlone} another replica of its service runs.\n  try: ${remedy}`
  }
  const why = LastBackupAt === undefined ? 'it has no backup' : 'you have to choose its data'
  return `${leftAlone} ${why}, so its service still waits.\n  try: ${remedy}`
}
