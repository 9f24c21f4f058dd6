// The response of `GET /mesh/doctor`, and the wording that the rules share.

/** One problem. An `error` affects the cluster now, and a `warning` may do so later. */
export interface Finding {
  readonly Severity: 'error' | 'warning'
  /** The names of the nodes to look at. Empty if it concerns the whole cluster. */
  readonly Nodes: readonly string[]
  readonly Problem: string
  readonly Remedy: string
  /** It follows from an outage of `Nodes`, if they have one, and then becomes part of that finding. */
  readonly followsOutage?: boolean
}

/** A finding with its cause in a field of its own, which a notification needs. The cause may be empty. */
export interface CausedFinding extends Finding {
  readonly cause: string
}

/** Joins a problem and its cause. */
export const withCause = (problem: string, cause: string): string =>
  cause === '' ? problem : `${problem}: ${cause}`

/** Returns the finding as the doctor reports it. */
export const toFinding = ({ cause, ...finding }: CausedFinding): Finding => ({
  ...finding,
  Problem: withCause(finding.Problem, cause),
})

/** A finding in the report, with the name of its check. */
export interface ReportedFinding extends Omit<Finding, 'followsOutage'> {
  readonly Check: string
}

/** The outcome of one check. `Summary` names what was checked, or why nothing was. */
export interface CheckResult {
  readonly Name: string
  /** `ok` needs evidence of every part. `skipped`: no problem was found, but some or all of that is missing. */
  readonly Status: 'ok' | 'skipped' | Finding['Severity']
  readonly Summary: string
  /** The check is `skipped` only in part. */
  readonly IsPartial?: true
}

/** Returns the status of a check as a person reads it. */
export function describeStatus({ Status, IsPartial }: CheckResult): string {
  if (Status !== 'skipped') return Status
  return IsPartial ? 'partly checked' : 'not checked'
}

/** Returns the last line of a report without findings. */
export const describeCleanReport = (checks: readonly CheckResult[]): string =>
  `No problems found${checks.some(({ IsPartial }) => IsPartial) ? ' in what was checked' : ''}.`

export interface DoctorReport {
  /** The most severe finding. */
  readonly Status: 'ok' | Finding['Severity']
  readonly Checks: readonly CheckResult[]
  /** Errors first. */
  readonly Findings: readonly ReportedFinding[]
  readonly Nodes: readonly {
    readonly ID: string
    readonly Name: string
    readonly IsChecked: boolean
  }[]
}

/** What a rootless engine means for a node, and what to do about it. */
export const rootlessEngine = {
  Problem:
    'the engine is rootless, which meshd does not support: the node cannot reach its containers, so published ports and overlay networks do not work',
  Remedy:
    'run the engine as root (`systemctl enable --now docker`), and restart meshd with that socket as --docker-socket',
} as const

const maxListed = 5

/** Lists distinct names as `a, b and c`. A long list ends with the number of the others. */
export function listOf(names: readonly string[]): string {
  const all = [...new Set(names)]
  const shown =
    all.length > maxListed + 1
      ? [...all.slice(0, maxListed), `${all.length - maxListed} more`]
      : all
  return shown.length < 2 ? shown.join('') : `${shown.slice(0, -1).join(', ')} and ${shown.at(-1)}`
}

/** Returns `1 node` or `2 nodes`. */
export const countOf = (count: number, noun: string): string =>
  `${count} ${noun}${count === 1 ? '' : 's'}`

/** Returns the distinct names of nodes. */
export const namesOf = (nodes: readonly { readonly name: string }[]): string[] => [
  ...new Set(nodes.map(({ name }) => name)),
]

/** A problem of one node. Its text does not name the node, so that equal ones can be merged. */
export interface NodeProblem extends Omit<Finding, 'Nodes'> {
  readonly node: string
}

/** Merges equal problems of several nodes into one finding, which starts with their names. */
export function mergeProblems(problems: readonly NodeProblem[]): Finding[] {
  const groups = Map.groupBy(problems, ({ Problem, Remedy }) => `${Problem}\n${Remedy}`)
  return [...groups.values()].flatMap((group) => {
    const Nodes = [...new Set(group.map(({ node }) => node))]
    return group.slice(0, 1).map(({ Severity, Problem, Remedy }) => {
      return { Severity, Nodes, Problem: `${listOf(Nodes)}: ${Problem}`, Remedy }
    })
  })
}

/**
 * Groups failed probes by their likely cause. Each probe has two suspects, such as its two nodes. The
 * suspect that most probes share comes first and takes them all (a greedy vertex cover). In a tie, a
 * first suspect wins.
 */
export function groupBySuspect<Probe>(
  probes: readonly Probe[],
  suspectsOf: (probe: Probe) => readonly [string, string],
): [suspect: string, probes: Probe[]][] {
  const index = new Map<string, Set<Probe>>()
  for (const side of [0, 1] as const) {
    for (const probe of probes) {
      index.getOrInsertComputed(suspectsOf(probe)[side], () => new Set()).add(probe)
    }
  }
  const groups: [string, Probe[]][] = []
  while (index.size > 0) {
    const [suspect, shared] = [...index].reduce((a, b) => (b[1].size > a[1].size ? b : a))
    if (shared.size === 0) break
    index.delete(suspect)
    groups.push([suspect, [...shared]])
    for (const probe of shared) for (const each of suspectsOf(probe)) index.get(each)?.delete(probe)
  }
  return groups
}

/** Returns the distinct values of one field, sorted. */
export const distinct = <Field extends string>(
  items: readonly Readonly<Record<Field, string>>[],
  field: Field,
): string[] => [...new Set(items.map((item) => item[field]))].sort()
