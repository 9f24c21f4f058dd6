import { printable } from '#mesh/base/mesh-error.ts'
import { ClientError, isTransient } from '../../api-client/client-error.ts'
import {
  describeCleanReport,
  describeStatus,
  effectSeparator,
  toApiFinding,
} from '#model/diagnosis/report.ts'
import { countOf } from '#model/formats/words.ts'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import { formatTable } from '../output/format.ts'
import { dialFindings, observeReach, remoteAddressOf } from '../session/reachability.ts'
import { nodeName, type Session } from '../session/session.ts'

export interface DoctorFlags {
  readonly format?: 'text' | 'json'
  readonly strict?: boolean
  readonly verbose?: boolean
  readonly bundle?: string | true
}

/**
 * `doctor`: has the daemon check the nodes, and prints the findings.
 *
 * @throws CommandError with exit code 8 after errors, and 5 if the daemon gives no report.
 */
export async function runDoctor(session: Session, flags: DoctorFlags): Promise<void> {
  const print = (report: DoctorReport): void =>
    session.io.out(
      flags.format === 'json'
        ? `${JSON.stringify(report, null, 2)}\n`
        : formatReport(report, flags),
    )
  const fromNodes = await session.client.call('GET /mesh/doctor').catch((error: unknown) => {
    if (!isTransient(error)) throw error
    print(reportOfFailure(error))
    throw new CommandError(exitCodes.unreachable, { what: 'no node was checked' })
  })
  const report = await withDials(session, fromNodes)
  print(report)
  const errors = report.Findings.filter(({ Severity }) => Severity === 'error').length
  const warnings = report.Findings.length - errors
  const what = `found ${countOf(errors, 'error')} and ${countOf(warnings, 'warning')}`
  if (errors > 0 || (flags.strict === true && warnings > 0)) {
    throw new CommandError(exitCodes.unhealthy, { what })
  }
}

/** Adds the published ports that do not answer this machine. No node sees a provider's firewall. */
async function withDials(session: Session, report: DoctorReport): Promise<DoctorReport> {
  if ((await remoteAddressOf(session)) === null) return report

  // A worker, or a manager without a quorum, lists no nodes.
  const nodes = await session.client.call('GET /nodes').catch(() => [])
  const Check = 'published-ports'
  const explained = report.Findings.filter(
    (it) => it.Check === Check && it.Severity === 'error',
  ).flatMap(({ Nodes }) => Nodes)
  const others = nodes.filter((node) => !explained.includes(nodeName(node)))
  const found = others.length > 0 ? dialFindings(await observeReach(session, others, [])) : []
  if (found.length === 0) return report

  return {
    ...report,
    Status: report.Status === 'error' ? 'error' : 'warning',
    Checks: report.Checks.map((it) =>
      it.Name === Check && it.Status !== 'error'
        ? { Name: Check, Status: 'warning', Summary: it.Summary }
        : it,
    ),
    Findings: [...report.Findings, ...found.map((it) => ({ Check, ...toApiFinding(it) }))],
  }
}

/**
 * Makes a report with a single error for a daemon that gives no report, because it is stopped,
 * hung, locked or removed from its cluster.
 */
function reportOfFailure(error: unknown): DoctorReport {
  const { what, why, hint } = toCommandError(error).text
  // A remote connection has its own advice.
  const isSilent =
    error instanceof ClientError &&
    error.fault.kind === 'unreachable' &&
    error.fault.host.startsWith('unix:')
  const more = '; `systemctl status meshd` and `journalctl -u meshd -n 50` show why it stopped'
  const Problem = why ? `${what}: ${why}` : what
  const Remedy = `${hint ?? ''}${isSilent ? more : ''}`
  return {
    Status: 'error',
    Checks: [{ Name: 'nodes', Status: 'error', Summary: 'none checked' }],
    Findings: [{ Check: 'nodes', Severity: 'error', Nodes: [], Problem, Remedy }],
    Nodes: [],
  }
}

/**
 * Formats each finding with its remedy, or one line if there is no finding, and then the notes. With `verbose`, the table
 * of the checks follows.
 */
export function formatReport(report: DoctorReport, { verbose }: DoctorFlags = {}): string {
  const { Checks, Findings } = report
  const findings = Findings.map(({ Severity, Problem, Remedy }) => {
    const lines = Problem.split(effectSeparator).map((line) => printable(line))
    return `${Severity}: ${lines.join('\n  - ')}\n  try: ${printable(Remedy)}\n`
  })
  const verdict = [...new Set(findings)].join('\n') || `${describeCleanReport(report)}\n`
  const notes = Checks.flatMap(({ Notes = [] }) => Notes).map(
    (note) => `note: ${printable(note)}\n`,
  )
  const answer = verdict + notes.join('')
  if (verbose !== true) return answer
  const rows = Checks.map((check) => [check.Name, describeStatus(check), printable(check.Summary)])
  return `${answer}\n${formatTable([['CHECK', 'STATUS', 'SCOPE'], ...rows])}`
}
