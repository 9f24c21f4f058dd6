// The response of `GET /mesh/doctor`, and the findings that it is made of.
import { printable, type Problem } from '#mesh/base/mesh-error.ts'
import { countOf, listOf, withCause } from '../formats/words.ts'
import type { ApiHealth } from '../health.ts'

/** What a health rule returns. An `error` affects the cluster now, and a `warning` may do so later. */
export interface Finding extends Problem {
  readonly severity: 'error' | 'warning'
  readonly hint: string
  /** The names of the nodes to look at. Absent if it concerns the whole cluster. */
  readonly nodes?: readonly string[]
  /**
   * An outage of `nodes` would explain this finding. If they have an outage, the finding becomes
   * part of the outage's finding.
   */
  readonly followsOutage?: boolean
  /**
   * The outage's finding omits the hints of its other consequences. While a database waits for its
   * node, advice on its route or its overdue backup only distracts.
   */
  readonly hasMainRemedy?: boolean
  /** What follows from this finding's outage. */
  readonly effects?: readonly string[]
  /** Lets the dashboard show the finding beside the object that it concerns. */
  readonly topic?: FindingTopic
}

/** The edge while it is off, a backup target by its name, or the newest release of a stack. */
type FindingTopic = 'disabled-edge' | `backup-target/${string}` | `release/${string}`

/** Starts each effect in the `Problem` of an outage. */
export const effectSeparator = '\n- '

/** A finding in a response. */
export interface ApiFinding {
  readonly Severity: Finding['severity']
  readonly Nodes: readonly string[]
  readonly Problem: string
  readonly Remedy: string
  readonly Topic?: FindingTopic
}

/** Renders a finding for a response. A name from a worker cannot start a line of its own there. */
export const toApiFinding = ({
  severity,
  nodes = [],
  what,
  why,
  hint,
  effects = [],
  topic,
}: Finding): ApiFinding => ({
  Severity: severity,
  Nodes: nodes,
  Problem: [withCause(what, why), ...effects].map((it) => printable(it)).join(effectSeparator),
  Remedy: hint,
  ...(topic && { Topic: topic }),
})

/** Returns the state of an object that has a finding. */
export function healthOfFinding(Text: string, finding: Finding): ApiHealth {
  const { Severity, Problem, Remedy } = toApiFinding(finding)
  return { Level: Severity, Text, Problem, Remedy }
}

/** A finding in the report, with the name of its check. */
export interface ReportedFinding extends ApiFinding {
  readonly Check: string
}

/** The outcome of one check. `Summary` names what was checked, or why nothing was. */
export interface CheckResult {
  readonly Name: string
  /**
   * The verdict of the check. `ok` needs evidence for every part. `skipped`: no problem was found,
   * but some or all of the evidence is missing.
   */
  readonly Status: 'ok' | 'skipped' | Finding['severity']
  readonly Summary: string
  /** The check is `skipped` only in part. */
  readonly IsPartial?: true
  /** What is worth knowing, but is no problem. Absent if there is nothing. */
  readonly Notes?: readonly string[]
}

/** Returns the status of a check as a person reads it. */
export function describeStatus({ Status, IsPartial }: CheckResult): string {
  if (Status !== 'skipped') return Status
  return IsPartial ? 'partly checked' : 'not checked'
}

/** Sums up a report without findings in one line, which names what was left out. */
export function describeCleanReport({
  Checks,
  Nodes,
}: Pick<DoctorReport, 'Checks' | 'Nodes'>): string {
  const checked = Nodes.flatMap(({ IsChecked, Name }) => (IsChecked ? printable(Name) : []))
  if (checked.length < Nodes.length) {
    return `No problems found on ${listOf(checked)}. The other nodes were not checked.`
  }
  const partial = Checks.flatMap(({ IsPartial, Name }) => (IsPartial ? Name : []))
  const gaps = partial.length > 0 ? ` Only partly checked: ${listOf(partial)}.` : ''
  if (Nodes.length === 0) {
    return `No problems found on this machine.${gaps} It is in no cluster yet.`
  }
  return `No problems found on ${countOf(Nodes.length, 'node')}.${gaps}`
}

export interface DoctorReport {
  /** The severity of the worst finding, or `ok`. */
  readonly Status: 'ok' | Finding['severity']
  readonly Checks: readonly CheckResult[]
  /** The problems that were found, errors first. */
  readonly Findings: readonly ReportedFinding[]
  readonly Nodes: readonly {
    readonly ID: string
    readonly Name: string
    readonly IsChecked: boolean
  }[]
}

/** What a rootless engine means for a node, and what to do about it. */
export const rootlessEngine: { readonly what: string; readonly hint: string } = {
  what: 'the engine is rootless, which meshd does not support: the node cannot reach its containers, so published ports and overlay networks do not work',
  hint: 'run the engine as root (`systemctl enable --now docker`), and restart meshd with that socket as --docker-socket',
}
