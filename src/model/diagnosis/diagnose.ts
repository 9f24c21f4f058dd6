// Runs the checks of the doctor, and assembles their report.
import { skippedOnWorker, type DoctorCheck } from './check.ts'
import type { Examination } from './observations.ts'
import { judgeReachability } from './reachability-rules.ts'
import type { CheckResult, DoctorReport, Finding } from './report.ts'

/** Applies the checks to an examination. The report keeps their order, with errors first. */
export function diagnose(checks: readonly DoctorCheck[], examination: Examination): DoctorReport {
  const reachability = judgeReachability(examination)
  const results = checks.map((check) => {
    const isApplicable = check.needsManager !== true || examination.hasQuorum !== null
    const findings = isApplicable ? check.findings(examination, reachability) : []
    const summary = isApplicable ? check.summary(examination) : skippedOnWorker
    const isChecked = typeof summary === 'string'
    const result: CheckResult = {
      Name: check.name,
      Status: isChecked || findings.length > 0 ? statusOf(findings) : 'skipped',
      Summary: isChecked ? summary : summary.skipped,
    }
    return { result, findings: findings.map((finding) => ({ Check: check.name, ...finding })) }
  })
  const all = results.flatMap(({ findings }) => findings)
  return {
    Status: statusOf(all),
    Checks: results.map(({ result }) => result),
    Findings: [...all.filter(isError), ...all.filter((finding) => !isError(finding))],
    Nodes: examination.nodes.map(({ id, name, result }) => {
      return { ID: id, Name: name, IsChecked: result.kind === 'observed' }
    }),
  }
}

const isError = ({ Severity }: Finding): boolean => Severity === 'error'

function statusOf(findings: readonly Finding[]): DoctorReport['Status'] {
  if (findings.some(isError)) return 'error'
  return findings.length > 0 ? 'warning' : 'ok'
}
