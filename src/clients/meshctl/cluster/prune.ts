import { countOf, listOf } from '#model/formats/words.ts'
import { humanBytes } from '#model/formats/units.ts'
import type { NodePruneReport } from '#model/responses/extensions.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { confirm, type Session } from '../session/session.ts'

/**
 * `cluster prune`: removes unused images and the containers of ended tasks on all nodes, and lists
 * them. It asks first, because the logs of those containers are lost.
 *
 * @throws CommandError if a node failed or was not reached. The others are pruned all the same.
 */
export async function pruneNodes(
  session: Session,
  { dryRun = false, yes = false }: { readonly dryRun?: boolean; readonly yes?: boolean },
): Promise<void> {
  if (dryRun || !yes) {
    const planned = await prune(session, { isDryRun: true })
    if (dryRun || planned.every(isEmpty)) return requireAllNodes(planned)
    await confirm(session, 'Remove them, with the logs of the containers?')
  }
  requireAllNodes(await prune(session, { isDryRun: false }))
}

const isEmpty = ({ Images, Containers }: NodePruneReport): boolean =>
  Images.length + Containers.length === 0

async function prune(
  { client, io }: Session,
  { isDryRun }: { readonly isDryRun: boolean },
): Promise<NodePruneReport[]> {
  const reports = await client.call('POST /mesh/prune', { query: { 'dry-run': isDryRun } })
  reports.sort((left, right) => left.Name.localeCompare(right.Name, 'en', { numeric: true }))
  for (const line of reports.flatMap((report) => linesOf(report, isDryRun))) io.out(`${line}\n`)
  return reports
}

function requireAllNodes(reports: readonly NodePruneReport[]): void {
  const failed = reports.filter((report) => report.Error !== undefined)
  if (failed.length === 0) return
  throw new CommandError(exitCodes.error, {
    what: `cannot prune ${listOf(failed.map(({ Name }) => Name))}`,
    why: failed.map((report) => `${report.Name}: ${report.Error}`).join('; '),
    hint: 'run `meshctl doctor`, and then this command again',
  })
}

function linesOf(report: NodePruneReport, isDryRun: boolean): string[] {
  const { Name, Images, Containers, ReclaimedBytes } = report
  if (isEmpty(report)) {
    return report.Error === undefined ? [`${Name}: nothing to remove`] : []
  }
  const counts = `${countOf(Images.length, 'image')} and ${countOf(Containers.length, 'container')}`
  return [
    isDryRun
      ? `${Name}: would remove ${counts}`
      : `${Name}: removed ${counts}, which freed ${humanBytes(ReclaimedBytes)}`,
    ...Images.map((image) => `  image ${image.Name} (${humanBytes(image.Size)})`),
    ...Containers.map((container) => `  container ${container}`),
  ]
}
