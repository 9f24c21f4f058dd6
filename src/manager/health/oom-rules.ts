// The processes of services that the kernel's OOM killer has killed, as the nodes report them.
import { humanBytes, humanDuration } from '#model/formats/units.ts'
import { listOf, withCause } from '#model/formats/words.ts'
import { nodesOf } from '#model/node.ts'
import { oomRetentionMs } from '#model/observed.ts'
import { serviceById, type ServiceView } from '#model/service.ts'
import type { Condition, HealthFacts } from './condition.ts'

/** This many kills of a service in a day raise an alert. */
const minAlertKills = 3
/** The alert is resolved after this time without a kill. */
const alertForMs = 3_600_000

/** The OOM kills of the last day in the tasks of one service that had the same limit, on all nodes. */
interface ServiceKills {
  readonly service: ServiceView
  readonly limitBytes: number
  readonly count: number
  /** The time since the last kill. */
  readonly ageMs: number
  readonly nodes: readonly string[]
}

/** Sums the OOM kills that the nodes report. A node that is down still has its last report. */
function oomKillsOf({ view, nowMs }: HealthFacts): ServiceKills[] {
  const reports = nodesOf(view.catalog).flatMap(({ id, name }) =>
    (view.observed.nodes.get(id)?.oomKills ?? [])
      .map((kills) => ({ ...kills, node: name, ageMs: Math.abs(nowMs - kills.lastAtMs) }))
      .filter(({ ageMs }) => ageMs < oomRetentionMs),
  )

  const groups = Map.groupBy(reports, ({ service, limitBytes }) => `${service} ${limitBytes}`)
  return [...groups.values()].flatMap((group) => {
    const [first] = group
    const service = first && serviceById(view.catalog, first.service)
    if (first === undefined || service === undefined) return []
    return {
      service,
      limitBytes: first.limitBytes,
      count: group.reduce((sum, { count }) => sum + count, 0),
      ageMs: Math.min(...group.map(({ ageMs }) => ageMs)),
      nodes: group.map(({ node }) => node),
    }
  })
}

/** Whether the service still has the limit under which the kills happened. Otherwise its owner has acted. */
const hasSameLimit = ({ service, limitBytes }: ServiceKills): boolean =>
  service.template.limits.memoryBytes === limitBytes

/** Reports the OOM kills of the last day, except those under a former limit. */
export const oomFindings = (facts: HealthFacts): Condition[] =>
  oomKillsOf(facts).filter(hasSameLimit).map(oomKilled)

/** Describes the OOM kills of the last day under a former limit, which need no more action. */
export const oomNotes = (facts: HealthFacts): string[] =>
  oomKillsOf(facts)
    .filter((kills) => !hasSameLimit(kills))
    .map(oomKilled)
    .map(({ what, why }) => `${withCause(what, why)}; the limit has changed since`)

/** Lists the services whose processes the kernel keeps killing for lack of memory. */
export const repeatedOomKills = (facts: HealthFacts): Condition[] =>
  oomKillsOf(facts)
    .filter((it) => hasSameLimit(it) && it.count >= minAlertKills && it.ageMs < alertForMs)
    .map(oomKilled)

function oomKilled({ service, limitBytes, count, ageMs, nodes }: ServiceKills): Condition {
  const { id, name } = service
  const processes = count === 1 ? '1 process' : `${count} processes`
  const where = `on ${listOf(nodes)} within a day`
  const limit = limitBytes === 0 ? 'no memory limit' : `a memory limit of ${humanBytes(limitBytes)}`

  const setLimit = (size: string): string =>
    `\`meshctl service update --limit-memory ${size} ${name}\``
  const doubled = `${Math.ceil((2 * limitBytes) / 2 ** 20)}M`
  const hint =
    limitBytes === 0
      ? `the machine ran out of memory, so see who uses it with \`meshctl top --tasks\`; if ${name} does, limit it with ${setLimit('SIZE')}`
      : `if the machine has memory to spare, raise the limit with ${setLimit(doubled)}; if ${name} reaches any limit, look for a leak`

  return {
    kind: 'oom-killed',
    id,
    subject: name,
    severity: 'warning',
    nodes,
    what: `the kernel has killed ${processes} of service ${name} for lack of memory`,
    why: `${where}, the last ${humanDuration(ageMs)} ago; its tasks had ${limit}`,
    detail: `${where}; its tasks have ${limit}`,
    hint,
    holdMs: 0,
  }
}
