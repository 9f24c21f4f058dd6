// Reads a restore point, and words what it has and lacks.
import { describeObstacle } from '#model/diagnosis/restore-point-rules.ts'
import { humanDuration } from '#model/formats/units.ts'
import { listOf } from '#model/formats/words.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import { refusalOf } from './client-error.ts'
import type { MeshClient } from './mesh-client.ts'

/** Turns "there is none" into null. */
function nullWithoutRestorePoint(error: unknown): null {
  if (refusalOf(error)?.status === 404) return null
  throw error
}

/** Reads the restore point of a service by its id. Null if there is none. */
export const readRestorePoint = (
  { client }: { readonly client: MeshClient },
  owner: string,
): Promise<RestorePointReport | null> =>
  client.call('GET /mesh/restore-points/{}', owner).catch(nullWithoutRestorePoint)

/** Reads the restore point that `stack rollback --data` would take. Null if that would be refused. */
export const readStackRestorePoint = (
  { client }: { readonly client: MeshClient },
  stack: string,
): Promise<RestorePointReport | null> =>
  client.call('GET /mesh/releases/{}/rollback', stack, { query: { data: true } }).then(
    ({ RestorePoint }) => RestorePoint ?? null,
    () => null,
  )

/** Words the age of a restore point, such as "from 3 minutes ago". */
export const describeAge = ({ AgeMs = 0 }: RestorePointReport): string =>
  `from ${humanDuration(AgeMs).toLowerCase()} ago`

/** Whether a restore point is ready, and lacks only what a label leaves out. */
export const isComplete = ({ Phase, Omitted }: RestorePointReport): boolean =>
  Phase === 'ready' && Omitted.every(({ IsExcluded }) => IsExcluded)

/** Words what a rollback returns. It calls no part "the data". */
export function describeReturnedData(point: RestorePointReport): string {
  if (point.Omitted.length === 0) return `the data ${describeAge(point)}`
  const [copied, omitted] = [point.Volumes, point.Omitted].map((list) =>
    listOf(list.map(({ Name }) => Name)),
  )
  return `${copied} ${describeAge(point)}, but not ${omitted}`
}

/** Offers the command that returns code and data, if the restore point is complete. */
export const offerDataRollback = (
  point: RestorePointReport | null,
  command: string,
): string | null =>
  point !== null && isComplete(point)
    ? `\`${command}\` returns the code, and ${describeReturnedData(point)}`
    : null

/** Words each piece of data that a restore point lacks. */
export const describeOmitted = ({ Omitted }: RestorePointReport): string[] =>
  Omitted.map(({ Name, BackupAgeMs, ...obstacle }) => {
    const backup = BackupAgeMs === undefined ? 'never' : `${humanDuration(BackupAgeMs)} ago`
    return `no restore point of ${Name}, because ${describeObstacle(obstacle)} (last backup: ${backup})`
  })

/** Says where a rollback has put the data that it has replaced. */
export function describeSetAside({ Volumes, SetAside }: RestorePointReport): string {
  const copies = Volumes.map(({ Name, Node }) => `${Node}/${SetAside} of ${Name}`)
  return `what was written since the restore point is set aside for seven days, as ${listOf(copies)}`
}
