// The error of an update that has left a site with a volume without a task. Nothing rolls such a site back by
// default, because the new code may have migrated the data, so a person must decide at once.
import { lastBackupOf } from '#model/backup/repository.ts'
import { humanDuration } from '#model/formats/units.ts'
import { rollbackCommand } from '#model/releases/rollback-target.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { namespaceLabel } from '#model/docker.ts'
import { CommandError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import {
  offerDataRollback,
  readRestorePoint,
  readStackRestorePoint,
} from '../../api-client/restore-point.ts'

/**
 * Puts the outage, the way back and the age of the last backup into the first line of `failure`.
 *
 * @param isDeploy - The command was `stack deploy`, which `stack rollback` undoes.
 */
export async function siteDownError(
  session: Session,
  { ID, Spec }: ApiService,
  failure: CommandError,
  isDeploy: boolean,
): Promise<CommandError> {
  const stack = isDeploy ? Spec.Labels?.[namespaceLabel] : undefined
  const command =
    stack === undefined ? `meshctl service rollback ${Spec.Name}` : rollbackCommand(stack, {})
  const point = await (stack === undefined
    ? readRestorePoint(session, ID).catch(() => null)
    : readStackRestorePoint(session, stack))
  const offer = offerDataRollback(point, command.replace('rollback', 'rollback --data'))
  const codeOnly = async (): Promise<string> =>
    `\`${command}\` restores the previous version, but not its data (${await describeLastBackup(session, Spec.Name)})`

  const { what, why, hint } = failure.text
  return new CommandError(failure.exitCode, {
    what: `the site of ${Spec.Name} is down; ${offer ?? (await codeOnly())}`,
    why: why ? `${what}: ${why}` : what,
    hint: [hint, offer === null && migrationHint].filter(Boolean).join('. '),
  })
}

const migrationHint =
  'If the new version has migrated the data, the previous version may also need `meshctl volume restore`'

/** Words the age of a service's last backup. Of several volumes, the volume with the oldest last backup counts. */
async function describeLastBackup({ client, io }: Session, name: string): Promise<string> {
  // A releaser may not read backups, and a failure here must not hide the outage.
  const reports = await client.call('GET /mesh/backups', { query: { name } }).catch(() => null)
  if (reports === null) return 'last backup: unknown; see `meshctl backup ls`'

  const byVolume = Map.groupBy(reports, ({ Name }) => Name)
  const times = [...byVolume.values()].map((targets) => lastBackupOf(targets)?.AtMs ?? -Infinity)
  const oldestMs = Math.min(...times)
  if (!Number.isFinite(oldestMs)) return 'last backup: never'
  return `last backup: ${humanDuration(io.nowMs() - oldestMs)} ago`
}
