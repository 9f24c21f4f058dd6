// The stalls and shortages of memory that the nodes report, with the cure for their largest user.
import type { NodeView } from '#model/node.ts'
import { overloadRetentionMs, type Overload } from '#model/observed.ts'
import { describeUsers } from '#model/stats/overload.ts'
import { asArgument } from './check.ts'
import type { Condition, HealthFacts } from './condition.ts'

/** So many overloads of a kind in a day raise an alert. One or two may be a backup of the whole machine. */
const minAlertCount = 3
/** One overload that lasts this long raises an alert too. */
const minAlertDurationMs = 5 * 60_000
/** The alert is resolved after this time without an overload. */
const alertForMs = 3_600_000
/** A user with less than this share of the machine is not blamed, because its limit would not help. */
const minBlamedShare = 0.25

const cures = {
  memory: {
    flags: { service: '--limit-memory SIZE', container: '--memory SIZE --memory-swap SIZE' },
    size: ', with a SIZE above its usual need; the kernel then kills it before it slows the others',
    outside: 'look for a large process outside the containers with `ps aux --sort -rss`',
    limited: 'lower the memory limits of these services, move some to another node, or add memory',
    unexplained: 'move some services to another node, or add memory',
  },
  stall: {
    flags: { service: '--limit-cpu CPUS', container: '--cpus CPUS' },
    size: '',
    outside: 'look for a busy process outside the containers, or for a pause of the whole machine',
    limited: 'lower the CPU limits of these services, move some to another node, or add CPUs',
    unexplained:
      'look for a pause of the whole machine or a slow disk at that time, with `journalctl -k` and at its provider',
  },
} as const

/** Reports the latest stall and the latest shortage of memory of a node, for a day. */
export const overloadFindings = (facts: HealthFacts, node: NodeView): Condition[] =>
  recentOverloads(facts, node).map((overload) => conditionOf(node, overload))

/** Reports a node whose stalls or shortages of memory repeat or last. */
export const repeatedOverloads = (facts: HealthFacts, node: NodeView): Condition[] =>
  recentOverloads(facts, node)
    .filter(({ count, fromMs, toMs }) => {
      const isSerious = count >= minAlertCount || toMs - fromMs >= minAlertDurationMs
      return isSerious && facts.nowMs - toMs < alertForMs
    })
    .map((overload) => conditionOf(node, overload))

/** The record of an absent node counts too, because its last overload may be why it is absent. */
const recentOverloads = ({ view, nowMs }: HealthFacts, { id }: NodeView): Overload[] =>
  (view.observed.nodes.get(id)?.overloads ?? []).filter(
    ({ toMs }) => nowMs - toMs < overloadRetentionMs,
  )

function conditionOf({ id, name }: NodeView, overload: Overload): Condition {
  const { kind, stalledMs, count } = overload
  const event =
    kind === 'memory' ? 'was short of memory' : `stalled for ${Math.round(stalledMs / 1000)} s`
  const repeats = count > 1 ? ` (${count} times in the last day)` : ''
  return {
    kind: 'overload',
    id: `${id}/${kind}`,
    subject: name,
    severity: 'warning',
    nodes: [name],
    what: `node ${name} ${event} ${describePeriod(overload)}${repeats}`,
    why: describeUsers(overload),
    hint: cureOf(overload, name),
    holdMs: 0,
  }
}

/** Formats the time of day in UTC as `HH:MM`. */
const timeOf = (atMs: number): string => new Date(atMs).toISOString().slice(11, 16)

function describePeriod({ fromMs, toMs }: Overload): string {
  if (toMs - fromMs >= overloadRetentionMs) return `for over a day, until ${timeOf(toMs)} UTC`
  const from = timeOf(fromMs)
  const to = timeOf(toMs)
  return from === to ? `at ${from} UTC` : `from ${from} to ${to} UTC`
}

/** Returns the cure for the largest user that has no limit yet. */
function cureOf({ kind, users, capacity }: Overload, node: string): string {
  const { flags, size, outside, limited, unexplained } = cures[kind]
  const large = users.filter(({ amount }) => amount >= minBlamedShare * capacity)
  const blamed = large.find(({ hasLimit }) => hasLimit !== true)
  switch (blamed?.kind) {
    case 'service':
      return `run \`meshctl service update ${flags.service} ${asArgument(blamed.name, 'SERVICE')}\`${size}`
    case 'container':
      return `on ${node}, run \`docker update ${flags.container} ${asArgument(blamed.name, 'CONTAINER')}\`${size}`
    case 'builds':
      return 'build on another machine, and ship the image with `meshctl image push`'
    case 'rest':
      return outside
    case undefined:
      return large.length > 0 ? limited : unexplained
  }
}
