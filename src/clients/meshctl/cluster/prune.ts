import { countOf, listOf } from '#model/diagnosis/report.ts'
import { humanBytes } from '#model/formats/units.ts'
import type { NodePruneReport } from '#model/responses/extensions.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

/**
 * `cluster prune`: removes unused images and the containers of ended tasks on all nodes, and lists
 * them.
 *
 * @throws CommandError if a node failed or was not reached. The others are pruned all the same.
 */
export async function pruneNodes(
  { client, io }: Session,
  { dryRun = false }: { readonly dryRun?: boolean },
): Promise<void> {
  const reports = await client.call('POST /mesh/prune', { query: { 'dry-run': dryRun } })
  reports.sort((left, right) => left.Name.localeCompare(right.Name, 'en', { numeric: true }))
  for (const line of reports.flatMap((report) => linesOf(report, dryRun))) io.out(`${line}\n`)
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
  if (Images.length + Containers.length === 0) {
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
