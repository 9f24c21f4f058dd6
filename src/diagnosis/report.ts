// The response of `GET /mesh/doctor`, and the wording that the rules share.

/** The checks, in the order of the report. Scripts rely on these names. */
export const checkNames = [
  'nodes',
  'engine',
  'kernel',
  'cluster-ports',
  'clocks',
  'disk',
  'raft',
  'certificates',
  'published-ports',
  'networks',
] as const

/** One of `checkNames`. */
export type CheckName = (typeof checkNames)[number]

/** One problem. An `error` affects the cluster now, and a `warning` may do so later. */
export interface Finding {
  readonly Check: CheckName
  readonly Severity: 'error' | 'warning'
  /** The names of the nodes to look at. Empty if it concerns the whole cluster. */
  readonly Nodes: readonly string[]
  readonly Problem: string
  readonly Remedy: string
}

/** The outcome of one check. `Summary` names what was checked, or why nothing was. */
export interface CheckResult {
  readonly Name: CheckName
  readonly Status: 'ok' | 'skipped' | Finding['Severity']
  readonly Summary: string
}

/** The result of `meshctl doctor`. */
export interface DoctorReport {
  /** The most severe finding. */
  readonly Status: 'ok' | Finding['Severity']
  readonly Checks: readonly CheckResult[]
  /** Errors first. */
  readonly Findings: readonly Finding[]
  readonly Nodes: readonly {
    readonly ID: string
    readonly Name: string
    readonly IsChecked: boolean
  }[]
}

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

/** Splits a message of the form `problem (try: remedy)`. */
export function splitRemedy(text: string, fallback: string): [problem: string, remedy: string] {
  const [, problem = text, remedy = fallback] = /^(.*?) \(try: (.*)\)$/s.exec(text) ?? []
  return [problem, remedy]
}

/** A problem of one node. Its text does not name the node, so that equal ones can be merged. */
export interface NodeProblem extends Omit<Finding, 'Nodes'> {
  readonly node: string
}

/** Merges equal problems of several nodes into one finding, which starts with their names. */
export function mergeProblems(problems: readonly NodeProblem[]): Finding[] {
  const groups = Map.groupBy(problems, ({ Problem, Remedy }) => `${Problem}\n${Remedy}`)
  return [...groups.values()].flatMap((group) => {
    const Nodes = [...new Set(group.map(({ node }) => node))]
    return group.slice(0, 1).map(({ Check, Severity, Problem, Remedy }) => {
      return { Check, Severity, Nodes, Problem: `${listOf(Nodes)}: ${Problem}`, Remedy }
    })
  })
}

/** A probe from one node to another, by node name. */
export interface ProbedPath {
  readonly from: string
  readonly to: string
  readonly error: string | null
}

/** Failed paths that probably have one cause: each of `from` fails to reach some of `to`. */
export interface PathGroup {
  readonly from: readonly string[]
  readonly to: readonly string[]
  readonly errors: readonly string[]
}

/**
 * Groups the failed paths by the node that most of them share, as their target or else their source
 * (a greedy vertex cover). Groups with the same sources are merged, and so is a total failure.
 */
export function groupFailedPaths(paths: readonly ProbedPath[]): PathGroup[] {
  let failed = paths.filter(({ error }) => error !== null)
  if (failed.length > 1 && failed.length === paths.length) return [toGroup(failed)]
  const groups: ProbedPath[][] = []
  while (failed.length > 0) {
    const candidates = [
      ...Map.groupBy(failed, ({ to }) => to).values(),
      ...Map.groupBy(failed, ({ from }) => from).values(),
    ]
    const largest = new Set(candidates.reduce((a, b) => (b.length > a.length ? b : a)))
    groups.push([...largest])
    failed = failed.filter((path) => !largest.has(path))
  }
  // A node does not probe itself, so it counts as one of its own sources.
  const bySources = Map.groupBy(groups, (group) => {
    const { from, to } = toGroup(group)
    return [...new Set([...from, ...(to.length === 1 && from.length > 1 ? to : [])])].sort().join()
  })
  return [...bySources.values()].map((same) => toGroup(same.flat()))
}

const toGroup = (paths: readonly ProbedPath[]): PathGroup => ({
  from: [...new Set(paths.map(({ from }) => from))].sort(),
  to: [...new Set(paths.map(({ to }) => to))].sort(),
  errors: [...new Set(paths.flatMap(({ error }) => error ?? []))],
})
