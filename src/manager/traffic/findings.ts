// What `meshctl doctor` reports about the labels that act on traffic.
import type { Finding } from '#model/diagnosis/report.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { formatGoDuration } from '#model/formats/units.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'
import { canaryOnTrial, trafficStateOf, type TrafficState } from '#model/traffic/state.ts'
import { stepOf } from '#model/traffic/canary.ts'

type Problem = Pick<Finding, 'Problem' | 'Remedy'>

const hourMs = 3_600_000
/** A new leader needs half a minute to end a step. */
const overdueMs = 120_000

/** Returns the warnings about one service. */
export function trafficFindings(view: ClusterView, service: ServiceView, nowMs: number): Finding[] {
  const state = trafficStateOf(view.catalog, service.id)
  const problems = [stalledCanary(state, service, nowMs), failedCanary(state, service, nowMs)]
  return problems.flatMap((problem) =>
    problem === null ? [] : { Check: 'traffic', Severity: 'warning', Nodes: [], ...problem },
  )
}

const ageOf = (time: string | undefined, nowMs: number): number =>
  nowMs - (parseRfc3339(time ?? '') ?? nowMs)

function stalledCanary(state: TrafficState, service: ServiceView, nowMs: number): Problem | null {
  const canary = canaryOnTrial(state, service)
  const step = canary && stepOf(canary, service)
  if (!canary || !step || service.mesh.isStopped) return null
  const ageMs = ageOf(canary.StartedAt, nowMs)
  const { name } = service
  const subject = `step ${canary.Step + 1} of the canary of ${name}`
  const commands = `\`meshctl service promote ${name}\` or \`meshctl service rollback ${name}\``
  if (step.durationMs === null) {
    if (ageMs < hourMs) return null
    const Problem = `${subject} has waited for an operator for ${formatGoDuration(ageMs)}`
    return { Problem, Remedy: `run ${commands}` }
  }
  if (ageMs < step.durationMs + overdueMs) return null
  return {
    Problem: `${subject} is overdue, because the figures of a node are missing or no new task runs`,
    Remedy: `see \`meshctl service ps ${name}\`, and repair or remove that node; or run ${commands}`,
  }
}

/** It is reported for a day, or until the next update. */
function failedCanary(
  { Decisions = [] }: TrafficState,
  { name, updateStatus }: ServiceView,
  nowMs: number,
): Problem | null {
  const failure = Decisions.findLast(({ Kind }) => Kind === 'canary-failed')
  if (failure === undefined || ageOf(failure.At, nowMs) > 24 * hourMs) return null
  if (updateStatus?.Message.endsWith(failure.Text) !== true) return null
  return {
    Problem: `the last update of ${name} was ${failure.Text}`,
    Remedy: `read \`meshctl service logs ${name}\`, and deploy a corrected version`,
  }
}
