// What each check of the doctor declares, and how checks group their findings.
import { adaptHint } from '#model/host-traits.ts'
import { observedNodes } from '#model/diagnosis/observations.ts'
import type { ClusterPortKind, Examination, ObservedNode } from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf } from '#model/formats/words.ts'

/** One check of the doctor, which gives one row of its report. */
export interface DoctorCheck {
  /** The check's name in the report. Scripts rely on it. */
  readonly name: string
  /** Whether a worker skips the check, because its catalog has only parts of the objects. */
  readonly needsManager?: boolean
  /** Whether it judges the nodes' observations, so that a node without one is a gap. */
  readonly needsNodes?: boolean
  /** Returns the problems, without those that `reachability` explains. */
  findings(examination: Examination, reachability: Reachability): readonly Finding[]
  /** Names what was checked, or why nothing was. */
  summary(examination: Examination): CheckSummary
  /** Lists what is worth knowing, but is no problem. A note changes no status and no exit code. */
  notes?(examination: Examination): readonly string[]
  /** Lists what the check could not examine. A check with a gap is never `ok`. */
  gaps?(examination: Examination, findings: readonly Finding[]): readonly Gap[]
}

/** A part of a check that was not checked. It is printed as `what (why)`. */
export interface Gap {
  readonly what: string
  readonly why: string
}

/** Returns one gap for all of `names`, or none if there are none. */
export const gapOf = (prefix: string, names: readonly string[], why: string): Gap[] =>
  names.length === 0 ? [] : [{ what: `${prefix} ${listOf(names)}`.trim(), why }]

/** The reason of a gap whose probes have failed for a cause that another check reports. */
export const explainedElsewhere = 'another finding explains it'

/** Returns the command that shows the tasks of a service with their whole errors. */
export const listTasks = (service: string): string => `\`meshctl service ps --no-trunc ${service}\``

/**
 * What a check has examined, or why it was skipped. A check that is skipped has the status
 * `skipped`, unless it has findings.
 */
export type CheckSummary = string | { readonly skipped: string }

/** The summary of a check that a worker cannot run. */
export const skippedOnWorker: CheckSummary = { skipped: 'needs a manager' }

/** What the probes between nodes show. It lets a check omit the consequences of an outage. */
export interface Reachability {
  /** The nodes that did not respond, each with the likely cause. */
  readonly nodeProblems: readonly NodeProblem[]
  /** The cluster ports that are blocked, and the paths that lose large packets. */
  readonly pathFindings: readonly Finding[]
  /** The ids of nodes that are off, stopped, starting or hung. */
  readonly down: ReadonlySet<string>
  /** Whether a finding covers this port between two nodes, in either direction. */
  isBlocked(kind: ClusterPortKind, one: string, other: string): boolean
}

/** A finding of one node. Its text does not name the node, so that equal findings can be merged. */
export interface NodeProblem extends Finding {
  readonly node: string
}

/** Merges equal problems of several nodes into one finding, which starts with their names. */
export function mergeProblems(problems: readonly NodeProblem[]): Finding[] {
  const groups = Map.groupBy(problems, ({ what, why, hint }) => [what, why, hint].join('\n'))
  return [...groups.values()].flatMap((group) => {
    const nodes = [...new Set(group.map(({ node }) => node))]
    return group.slice(0, 1).map((it) => ({ ...it, nodes, what: `${listOf(nodes)}: ${it.what}` }))
  })
}

type NodeRule = (node: ObservedNode) => Iterable<Finding>

/** Applies a rule to each node that responded, and adapts the hints to that node's host. */
export const ofEachNode = (examination: Examination, rule: NodeRule): NodeProblem[] =>
  observedNodes(examination).flatMap((node) =>
    [...rule(node)].map((problem) => ({
      ...problem,
      hint: adaptHint(problem.hint, node.observation.traits),
      node: node.name,
    })),
  )

/** Applies a rule to each node that responded, and merges the equal problems of several nodes. */
export const checkEachNode = (examination: Examination, rule: NodeRule): Finding[] =>
  mergeProblems(ofEachNode(examination, rule))

/**
 * Returns the name of a file, a port or a device that a node reports, for a command in a hint. A node
 * can report any text, so a name with a space or with syntax of the shell gives `placeholder`.
 */
export const asArgument = (name: string, placeholder: string): string =>
  /^[\w/][\w./@+-]{0,127}$/.test(name) ? name : placeholder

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
