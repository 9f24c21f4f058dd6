// The rules for the labels that act on traffic.
import { asData } from '#mesh/base/mesh-error.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { countOf, listOf } from '#model/formats/words.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { formatGoDuration } from '#model/formats/units.ts'
import { hasTrafficLabel } from '#model/labels/traffic-labels.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { activeServicesOf, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { stepOf } from '#model/traffic/canary.ts'
import {
  canaryOnTrial,
  replicasOf,
  trafficStateOf,
  type TrafficState,
} from '#model/traffic/state.ts'
import { proposeMove } from '../orchestrator/dry-run/dry-run.ts'
import { movableTasksOf } from '../traffic/rebalancer.ts'
import { sharesUpstream } from '../traffic/sleeper.ts'
import type { DoctorCheck } from './check.ts'
import type { Condition } from './condition.ts'
import { unknownNeed, unknownSite } from './reference-rules.ts'

/** A finding without its severity, because every finding here is a warning. */
type Warning = Omit<Finding, 'severity'>

const hourMs = 3_600_000
/**
 * How long a canary's step may exceed its duration before it is reported. A new leader needs half a
 * minute to end a step.
 */
const overdueMs = 120_000

/**
 * Checks the canary, sleep, autoscaling and rebalancing of every service. Tasks that are spread
 * unevenly are no fault, so only the summary names them.
 */
export const trafficCheck: DoctorCheck = {
  name: 'traffic',
  needsManager: true,
  findings: ({ view, nowMs }) =>
    activeServicesOf(view.catalog).flatMap((service) => trafficFindings(view, service, nowMs)),
  summary({ view }) {
    const services = activeServicesOf(view.catalog)
    const count = services.filter(({ mesh }) => hasTrafficLabel(mesh.traffic)).length
    const uneven = listOf(findUnevenServices(view, services))
    const note =
      uneven && `; the tasks of ${uneven} are spread unevenly: run \`meshctl service rebalance\``
    if (count === 0) return { skipped: `no service is under traffic control${note}` }
    return `${countOf(count, 'service')} under traffic control${note}`
  },
}

/** Returns the warnings about one service. */
export function trafficFindings(view: ClusterView, service: ServiceView, nowMs: number): Finding[] {
  const state = trafficStateOf(view.catalog, service.id)
  const problems = [
    stalledCanary(state, service, nowMs),
    failedCanary(state, service, nowMs),
    failedWake(view, state, service, nowMs),
    unknownNeed(view.catalog, service),
    unknownSite(view.catalog, service),
    sharedUpstream(view, service),
    exhaustedRange(state, service),
    failedMove(state, service, nowMs),
  ]
  return problems.flatMap((problem) =>
    problem === null ? [] : { ...problem, severity: 'warning' },
  )
}

const ageOf = (time: string | undefined, nowMs: number): number =>
  nowMs - (parseRfc3339(time ?? '') ?? nowMs)

function stalledCanary(state: TrafficState, service: ServiceView, nowMs: number): Warning | null {
  const canary = canaryOnTrial(state, service)
  const step = canary && stepOf(canary, service)
  if (!canary || !step || service.mesh.isStopped) return null
  const ageMs = ageOf(canary.StartedAt, nowMs)
  const { name } = service
  const subject = `step ${canary.Step + 1} of the canary of ${name}`
  const commands = `\`meshctl service promote ${name}\` or \`meshctl service rollback ${name}\``
  if (canary.Hold !== undefined) {
    const what = `${subject} waits for an operator, because ${canary.Hold}`
    return { what, hint: `read \`meshctl service logs ${name}\`, then run ${commands}` }
  }
  if (step.durationMs === null) {
    if (ageMs < hourMs) return null
    const what = `${subject} has waited for an operator for ${formatGoDuration(ageMs)}`
    return { what, hint: `run ${commands}` }
  }
  if (ageMs < step.durationMs + overdueMs) return null
  return {
    what: `${subject} is overdue, because the figures of a node are missing or no new task runs`,
    hint: `see \`meshctl service ps ${name}\`, and repair or remove that node; or run ${commands}`,
  }
}

/** Reports a step of a canary that waits for an operator. It is over when the step ends, or the canary. */
export function heldCanary({ catalog }: ClusterView, service: ServiceView): Condition | null {
  const { id, name } = service
  const canary = canaryOnTrial(trafficStateOf(catalog, id), service)
  if (canary?.Hold === undefined) return null
  return {
    kind: 'canary-held',
    id,
    subject: name,
    severity: 'warning',
    what: `the canary of service ${name} waits for an operator`,
    why: `step ${canary.Step + 1} stays at ${canary.Percent}% of the traffic, because ${canary.Hold}`,
    hint: `read \`meshctl service logs ${name}\`, then run \`meshctl service rollback ${name}\` or \`meshctl service promote ${name}\``,
    occurrence: `${canary.Version}/${canary.Step}`,
    holdMs: 0,
  }
}

/** Reports a canary that was rolled back, for a day or until the next update. */
function failedCanary(
  { Decisions = [] }: TrafficState,
  { name, updateStatus }: ServiceView,
  nowMs: number,
): Warning | null {
  const failure = Decisions.findLast(({ Kind }) => Kind === 'canary-failed')
  if (failure === undefined || ageOf(failure.At, nowMs) > 24 * hourMs) return null
  if (updateStatus?.Cause?.IsCanary !== true || updateStatus.State === 'paused') return null
  return {
    what: `the last update of ${name} was ${asData(failure.Text)}`,
    hint: `read \`meshctl service logs ${name}\`, and deploy a corrected version`,
  }
}

function failedWake(
  { catalog }: ClusterView,
  { Sleep }: TrafficState,
  { id, name, mesh }: ServiceView,
  nowMs: number,
): Warning | null {
  if (Sleep?.IsAsleep !== false || mesh.traffic.sleep === null) return null
  const ageMs = ageOf(Sleep.At, nowMs)
  if (ageMs < mesh.traffic.sleep.timeoutMs) return null
  if (tasksOfService(catalog, id).some(({ state }) => state === 'running')) return null
  return {
    what: `${name} woke ${formatGoDuration(ageMs)} ago and has no running task, so its clients time out`,
    hint: `see \`meshctl service ps --no-trunc ${name}\`; a slow start needs a longer mesh.sleep.timeout`,
  }
}

function sharedUpstream({ catalog }: ClusterView, service: ServiceView): Warning | null {
  const { sleep, scale } = service.mesh.traffic
  const needsLoad = sleep !== null || Object.keys(scale?.targets ?? {}).some((it) => it !== 'cpu')
  if (!needsLoad || !sharesUpstream(catalog, service)) return null
  return {
    what: `${service.name} shares a Traefik service with another service, so it does not sleep, and scales correctly only on CPU`,
    hint: 'give each a Traefik service of its own',
  }
}

function exhaustedRange(state: TrafficState, service: ServiceView): Warning | null {
  const { scale } = service.mesh.traffic
  if (scale === null || scale.min === scale.max || state.Replicas === undefined) return null
  if (replicasOf(state, service) < scale.max) return null
  return {
    what: `${service.name} has scaled to its maximum of ${scale.max} replicas`,
    hint: 'if it is overloaded, raise the range of its label mesh.scale',
  }
}

function failedMove(state: TrafficState, { name }: ServiceView, nowMs: number): Warning | null {
  const failure = state.Decisions?.findLast(({ Kind }) => Kind === 'move-failed')
  if (failure === undefined || ageOf(state.Rebalance?.NotBefore, nowMs) >= 0) return null
  return {
    what: `rebalancing ${name} pauses for an hour, because it ${asData(failure.Text)}`,
    hint: `see \`meshctl service ps --no-trunc ${name}\`, or run \`meshctl service rebalance ${name}\``,
  }
}

/**
 * Most services for which `findUnevenServices` searches for a move. It bounds the time of the
 * search.
 */
const maxSearchedServices = 50

/** Returns the names of services that have two tasks more on one node than on another that fits them. */
export function findUnevenServices(view: ClusterView, services: readonly ServiceView[]): string[] {
  const nodes = nodesOf(view.catalog).filter(
    ({ state, availability }) => state === 'ready' && availability === 'active',
  )
  return services
    .flatMap((service) => {
      const tasks = movableTasksOf(view, service) ?? []
      const byNode = Map.groupBy(tasks, ({ node }) => node)
      const counts = nodes.map(({ id }) => byNode.get(id)?.length ?? 0)
      return Math.max(...counts) - Math.min(...counts) >= 2 ? [{ name: service.name, tasks }] : []
    })
    .slice(0, maxSearchedServices)
    .flatMap(({ name, tasks }) => (proposeMove(view, tasks, () => true) === null ? [] : name))
}
