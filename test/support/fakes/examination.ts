import type { DoctorCheck } from '#manager/health/check.ts'
import { assembleReport, runCheck } from '#manager/health/diagnose.ts'
import { judgeReachability } from '#manager/health/reachability-rules.ts'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import { FakeCluster } from './fake-cluster.ts'

/** Returns what the manager n1 of an empty cluster with a quorum examines, with some fields replaced. */
export const examinationOf = (fields: Partial<Examination> = {}): Examination => ({
  nowMs: 0,
  self: 'n1',
  clusterId: 'cluster',
  view: new FakeCluster().view,
  nodes: [],
  hasQuorum: true,
  appliedIndex: 10,
  activeServices: [],
  caNotAfterMs: Infinity,
  edgeCertificates: [],
  networks: [],
  ...fields,
})

/** Runs the checks as the API does, but without pauses. */
export function diagnose(checks: readonly DoctorCheck[], examination: Examination): DoctorReport {
  const reachability = judgeReachability(examination)
  const outcomes = checks.map((check) => runCheck(check, examination, reachability))
  return assembleReport(outcomes, examination, reachability)
}
