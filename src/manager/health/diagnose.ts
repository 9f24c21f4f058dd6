// Runs the checks of the doctor, and assembles their report.
import { observedNodes, type Examination, type NodeResult } from '#model/diagnosis/observations.ts'
import { toApiFinding } from '#model/diagnosis/report.ts'
import { namesOf, withCause } from '#model/formats/words.ts'
import type { CheckResult, DoctorReport, Finding } from '#model/diagnosis/report.ts'
import { gapOf, skippedOnWorker } from './check.ts'
import type { CheckSummary, DoctorCheck, Gap, Reachability } from './check.ts'

type CheckFinding = Finding & { readonly check: string }
type CheckOutcome = { readonly result: CheckResult; readonly findings: readonly CheckFinding[] }

/** Joins the outcomes of `runCheck`. The report keeps their order, with errors first. */
export function assembleReport(
  results: readonly CheckOutcome[],
  examination: Examination,
  reachability: Reachability,
): DoctorReport {
  const all = joinConsequences(
    results.flatMap(({ findings }) => findings),
    outagesOf(examination, reachability),
  )
  return {
    ...reportOf(results, all),
    Nodes: examination.nodes.map(({ id, name, result }) => {
      return { ID: id, Name: name, IsChecked: result.kind === 'observed' }
    }),
  }
}

/** Assembles a report from the outcomes of its checks and from `all` its findings. */
export function reportOf(
  results: readonly CheckOutcome[],
  all: readonly CheckFinding[],
): Omit<DoctorReport, 'Nodes'> {
  return {
    Status: statusOf(all),
    Checks: results.map(({ result }) => result),
    Findings: [...all.filter(isError), ...all.filter((finding) => !isError(finding))].map(
      (finding) => ({ Check: finding.check, ...toApiFinding(finding) }),
    ),
  }
}

/** Applies one check to an examination. */
export function runCheck(
  check: DoctorCheck,
  examination: Examination,
  reachability: Reachability,
): CheckOutcome {
  const isApplicable = check.needsManager !== true || examination.hasQuorum !== null
  const findings = isApplicable ? check.findings(examination, reachability) : []
  const summary = isApplicable ? check.summary(examination) : skippedOnWorker
  const gaps = typeof summary === 'string' ? gapsOf(check, examination, findings) : []
  const outcome = resultOf(check.name, summary, findings, gaps)

  const Notes = (isApplicable && check.notes?.(examination)) || []
  return Notes.length === 0 ? outcome : { ...outcome, result: { ...outcome.result, Notes } }
}

/** Returns the outcome of the check `name`. It is `ok` only without findings and gaps. */
export function resultOf(
  name: string,
  summary: CheckSummary,
  findings: readonly Finding[],
  gaps: readonly Gap[],
): CheckOutcome {
  const isChecked = typeof summary === 'string'
  const unchecked = gaps.map(({ what, why }) => `${what} (${why})`).join('; ')
  const isSkipped = findings.length === 0 && (!isChecked || gaps.length > 0)
  const result: CheckResult = {
    Name: name,
    Status: isSkipped ? 'skipped' : statusOf(findings),
    Summary: isChecked ? summary + (unchecked && `; not checked: ${unchecked}`) : summary.skipped,
    ...(isSkipped && isChecked && { IsPartial: true }),
  }
  return { result, findings: findings.map((finding) => ({ ...finding, check: name })) }
}

function gapsOf(check: DoctorCheck, examination: Examination, findings: readonly Finding[]): Gap[] {
  const { nodes, hasQuorum } = examination
  const nodesThatAre = (kind: NodeResult['kind']): string[] =>
    namesOf(nodes.filter(({ result }) => check.needsNodes && result.kind === kind))
  const isStale = check.needsManager === true && hasQuorum === false
  return [
    ...gapOf('', nodesThatAre('skipped'), 'needs a manager'),
    ...gapOf('', nodesThatAre('silent'), 'no response'),
    ...gapOf('', nodesThatAre('out-of-time'), 'the time ran out'),
    ...(isStale ? [{ what: 'recent changes', why: 'no quorum' }] : []),
    ...(check.gaps?.(examination, findings) ?? []),
  ]
}

/** Returns the names of the nodes that can run no task, each with the check that says why. */
function outagesOf(examination: Examination, { down }: Reachability): ReadonlyMap<string, string> {
  const withoutEngine = observedNodes(examination).filter((it) => it.observation.engine?.error)
  return new Map([
    ...withoutEngine.map(({ name }) => [name, 'engine'] as const),
    ...examination.nodes.flatMap(({ id, name }) =>
      down.has(id) ? [[name, 'nodes'] as const] : [],
    ),
  ])
}

/** Adds what follows from the outage of a node to the finding about that outage. */
function joinConsequences(
  findings: readonly CheckFinding[],
  outages: ReadonlyMap<string, string>,
): CheckFinding[] {
  const causeOf = ({ followsOutage, nodes = [] }: Finding): CheckFinding | undefined => {
    const [node = ''] = nodes
    if (followsOutage !== true || !nodes.every((name) => outages.has(name))) return undefined
    return findings.find((it) => it.check === outages.get(node) && it.nodes?.includes(node))
  }
  const byCause = Map.groupBy(findings, causeOf)
  return (byCause.get(undefined) ?? []).map((finding) => {
    const all = [finding, ...(byCause.get(finding) ?? [])]
    const main = all.filter(({ hasMainRemedy }) => hasMainRemedy)
    const advising = main.length > 0 ? [finding, ...main] : all
    const [cause = '', ...effects] = new Set(all.map(({ what, why }) => withCause(what, why)))
    return {
      ...finding,
      severity: all.some(isError) ? 'error' : 'warning',
      what: effects.length > 0 ? `${cause}. Meanwhile:` : cause,
      why: '',
      effects,
      hint: [...new Set(advising.map(({ hint }) => hint))].join('; or else, '),
    }
  })
}

const isError = ({ severity }: Finding): boolean => severity === 'error'

function statusOf(findings: readonly Finding[]): DoctorReport['Status'] {
  if (findings.some(isError)) return 'error'
  return findings.length > 0 ? 'warning' : 'ok'
}
