// The rules for published ports and routes that no task can serve, or whose clients keep
// getting errors or no response.
import { recordOfContainer, servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { servesEdge } from '#model/cluster/edge-nodes.ts'
import {
  nodesOfServices,
  observedNodes,
  unservedOf,
  type Examination,
} from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf, namesOf, withCause } from '#model/formats/words.ts'
import { isClosedRouter } from '#model/edge/link/linked-router.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { parseHttpUrl } from '#model/edge/http-url.ts'
import { backendIdOf, type EdgeUpstream } from '#model/edge/resolve/upstreams.ts'
import { maxRequestsLabel } from '#model/labels/service-labels.ts'
import { nodesOf } from '#model/node.ts'
import { taskRecordOf, type BackendVerdicts, type ClusterView } from '#model/observed.ts'
import { formatPortList } from '#model/formats/port-list.ts'
import { serviceById } from '#model/service.ts'
import { describeBackend, httpRoutersOf } from '#model/stats/route-owners.ts'
import { maxErrorAgeMs } from '#model/stats/serving.ts'
import { tasksOfService } from '#model/task.ts'
import { listTasks } from './check.ts'
import {
  liveRecordOf,
  undecided,
  type Condition,
  type HealthFacts,
  type Verdict,
} from './condition.ts'
import {
  describeListeners,
  failingServices,
  judgeClosedPorts,
  servesOtherPorts,
} from './service-rules.ts'

/**
 * Reports the ports and routes of a service in one finding with their cause, once for the cluster,
 * because every node routes to the same tasks. A service that is stopped or asleep is left out.
 *
 * @param kind - `port` selects the findings with a published port, and `route` the others.
 */
export function unservedFindings(
  examination: Examination,
  hasOutage: boolean,
  kind: 'port' | 'route',
): Finding[] {
  const containers = examination.routes?.unserved?.filter((it) => it.isContainer) ?? []
  const active = new Set([...examination.activeServices, ...containers.map((it) => it.service)])
  // No port of a task on a rootless engine seems open.
  const hasRootless = observedNodes(examination).some(
    ({ observation }) => observation.engine?.defect === 'rootless',
  )
  const unserved = unservedOf(examination).filter(
    ({ service, closedTarget }) => active.has(service) && !(hasRootless && closedTarget !== null),
  )
  const failures = unserved.length > 0 ? failingServices(examination) : []

  // The services that an outage has hit share a finding.
  const groups = Map.groupBy(unserved, ({ service, closedTarget }) =>
    hasOutage && closedTarget === null ? '' : service,
  )
  return [...groups].flatMap(([service, group]): Finding | [] => {
    if (group.some((it) => 'port' in it) !== (kind === 'port')) return []
    const portsAndRoutes = group.map((it) => ('port' in it ? it.port : `route ${it.route}`))
    const what = `nothing serves ${listOf(portsAndRoutes)}`

    const closed = formatPortList(group.flatMap(({ closedTarget }) => closedTarget ?? []))
    if (closed !== '') {
      const instead = describeListeners(examination.view, service)
      const why = `the tasks of ${service} do not listen on port ${closed}${instead && `; ${instead}`}`
      return { what, why, ...judgeClosedPorts(closed, servesOtherPorts(examination.view, service)) }
    }
    if (containers.some((it) => it.service === service)) {
      const hint = 'see why in `docker ps` and `docker logs` on its node'
      return { severity: 'error', what, why: `container ${service} is not ready`, hint }
    }

    const names = group.map((it) => it.service)
    const failure = failures.find(({ subject }) => subject === service)
    const why = failure
      ? withCause(failure.what, failure.why)
      : `there is no ready task of ${listOf(names)}`
    const look = `${hasOutage ? 'bring the missing nodes back, or ' : ''}see why in ${listTasks(names[0] ?? '')}`
    const nodes = nodesOfServices(examination, names)
    return { severity: 'error', nodes, what, why, hint: failure?.hint ?? look, followsOutage: true }
  })
}

/** Outlasts a node's verdict after the last error, so that no alert follows the end of an outage. */
const failingHoldMs = maxErrorAgeMs + 30_000

/** A backend that does not serve its clients, and what the nodes say about it. */
interface FailingBackend {
  readonly condition: Condition
  /** The finding's title in the past tense. */
  readonly whatWas: string
  /** When the last request failed. Null if requests still fail on some node. */
  readonly untilMs: number | null
}

/**
 * Reports the services, containers and outside servers whose clients keep getting errors, or keep leaving
 * without a response. Once that has paused, it is only a warning: nothing fails now, but no visitor has
 * shown that the site works again.
 *
 * @param kind - `route` selects the backends of the edge, and `port` the other services.
 */
export function failingRequests({ view, nowMs }: HealthFacts, kind: 'port' | 'route'): Finding[] {
  return failingBackendsOf(view, kind).map(({ condition, whatWas, untilMs }) => {
    if (untilMs === null) return condition
    // The time is from another node's clock.
    const agoMs = Math.min(Math.max(0, nowMs - untilMs), failingHoldMs)
    const what = `${whatWas} until ${Math.round(agoMs / 1000)} s ago`
    return { ...condition, severity: 'warning', what }
  })
}

const reportedIdsOf = (verdicts: BackendVerdicts | undefined): string[] => [
  ...new Set([...(verdicts?.failingBackends ?? []), ...(verdicts?.unansweredBackends ?? [])]),
]

/** Leaves out a closed route and the lack of a ready task, which other rules report with their causes. */
function failingBackendsOf(view: ClusterView, kind?: 'port' | 'route'): FailingBackend[] {
  const reports = nodesOf(view.catalog).flatMap((node) => {
    const record = liveRecordOf(view, node.id)
    if (!record?.ingressReady) return []
    return reportedIdsOf(record).map((id) => ({
      id,
      node,
      hasErrors: record.failingBackends?.includes(id) === true,
      untilMs: record.failedUntil?.find((entry) => entry.id === id)?.atMs ?? Infinity,
    }))
  })
  if (reports.length === 0) return []

  const edge = servedEdgeOf(view)
  const upstreams = new Map(edge?.upstreams.map((upstream) => [backendIdOf(upstream), upstream]))
  const closed = new Set(
    httpRoutersOf(edge)
      .filter(isClosedRouter)
      .map(({ service }) => service.id),
  )

  return [...Map.groupBy(reports, ({ id }) => id)].flatMap(([id, same]): FailingBackend | [] => {
    const upstream = upstreams.get(id)
    const backend = readyBackendOf(view, id, upstream)
    const isSelected = kind === undefined || kind === (upstream ? 'route' : 'port')
    if (backend === null || closed.has(id) || !isSelected) return []

    // A node speaks only of its own traffic, and only the edge sends any to containers and servers.
    const witnesses = same.filter(
      ({ node }) => backend.Kind === 'service' || servesEdge(view.catalog, node.id),
    )
    if (witnesses.length === 0) return []

    const hasErrors = witnesses.some((witness) => witness.hasErrors)
    const agreeing = witnesses.filter((witness) => witness.hasErrors === hasErrors)
    const describe = hasErrors ? describeErrors : describeLeaving
    const { whatWas, ...problem } = describe({
      ...backend,
      nodes: listOf(namesOf(agreeing.map(({ node }) => node))),
      logins: listOf(loginServersOf(edge, id)),
      isLimited: Boolean(serviceById(view.catalog, id)?.mesh.maxRequests),
    })
    const untilMs = Math.max(...witnesses.map((witness) => witness.untilMs))
    return {
      condition: {
        kind: 'requests-failing',
        id,
        subject: backend.Name,
        severity: 'error',
        ...problem,
        holdMs: failingHoldMs,
      },
      whatWas,
      untilMs: Number.isFinite(untilMs) ? untilMs : null,
    }
  })
}

/** What the text about a failing backend is made of. */
interface BackendFacts {
  readonly Kind: string
  readonly Name: string
  /** The names of the nodes that report it. */
  readonly nodes: string
  /** The login servers of its routes, whose errors and delays count to the backend. Empty without any. */
  readonly logins: string
  /** It is a service with `mesh.max-requests`. */
  readonly isLimited: boolean
}

type BackendProblem = Pick<Finding, 'what' | 'why' | 'hint'> & Pick<FailingBackend, 'whatWas'>

const blameLogins = (logins: string): string =>
  logins && `; the cause may be its login server ${logins}`

function describeErrors({ Kind, Name, nodes, logins, isLimited }: BackendFacts): BackendProblem {
  const surplus = isLimited
    ? `; requests that wait too long at its ${maxRequestsLabel} get 503`
    : ''
  return {
    what: `requests to ${Kind} ${Name} keep failing`,
    whatWas: `requests to ${Kind} ${Name} failed`,
    why: `on ${nodes}, at least a third of the latest requests got a 5xx or a broken response${blameLogins(logins)}${surplus}`,
    hint: `see why in \`meshctl tap --errors\`, ${logins && 'check the login server, '}and read the log of ${Name}; \`meshctl tap --summary\` shows whether it is flooded`,
  }
}

function describeLeaving(facts: BackendFacts): BackendProblem {
  const { Kind, Name, nodes, logins } = facts
  return {
    what: `most clients of ${Kind} ${Name} leave before it answers`,
    whatWas: `most clients of ${Kind} ${Name} left unanswered`,
    why: `on ${nodes}, over half of the requests ended that way for at least a minute${blameLogins(logins)}`,
    hint: hintForLeaving(facts),
  }
}

function hintForLeaving({ Kind, Name, isLimited }: BackendFacts): string {
  if (Kind !== 'service') {
    return 'see the slow paths and the busiest clients in `meshctl tap --summary`, and block those that flood it'
  }
  const look = `see the slow paths and the busiest clients in \`meshctl tap ${Name} --summary\``
  const restart = `restart it with \`meshctl service restart ${Name}\` to drop its backlog`
  return isLimited
    ? `it has ${maxRequestsLabel} already; if you set that during the flood, ${restart}; otherwise ${look}; if most time is "wait", block the clients that flood it or add replicas; if it is "answer", lower the limit or read the log of ${Name}`
    : `${look}; if it is flooded, run \`meshctl service update --label-add ${maxRequestsLabel}=N ${Name}\`, where N is about twice the number of the application's workers, and then ${restart}`
}

/**
 * Returns the verdicts for the alerts about failing requests. An alert stays open while a node reports
 * errors, also if the service has lost its last ready task. The report of a node that is down counts
 * until the nodes that have taken over its clients can have their own.
 */
export function failingRequestVerdicts({ view, nowMs }: HealthFacts): Verdict[] {
  const conditions = failingBackendsOf(view).map(({ condition }) => condition)
  const reported = new Set(
    nodesOf(view.catalog)
      .filter(
        ({ state, updatedAtMs }) =>
          state !== 'down' || Math.abs(nowMs - updatedAtMs) < failingHoldMs,
      )
      .flatMap(({ id }) => reportedIdsOf(view.observed.nodes.get(id))),
  )
  for (const { id } of conditions) reported.delete(id)
  return [...conditions, ...Array.from(reported, (id) => undecided('requests-failing', id))]
}

/** Lists the hosts that the routes of a backend ask by forwardAuth. The rest of a URL may hold a token. */
const loginServersOf = (edge: CompiledEdge | null, id: string): string[] =>
  httpRoutersOf(edge)
    .filter(({ target }) => target.kind === 'forward' && backendIdOf(target.upstream) === id)
    .flatMap(({ middlewares }) => middlewares)
    .flatMap((step) => (step.kind === 'forward-auth' && parseHttpUrl(step.url)?.host) || [])

/** Names a backend that looks able to serve. Null for any other id. */
function readyBackendOf(view: ClusterView, id: string, upstream: EdgeUpstream | undefined) {
  const service = serviceById(view.catalog, id)
  if (service !== undefined) {
    const records = tasksOfService(view.catalog, id)
      .filter(({ isRunnable }) => isRunnable)
      .map((task) => taskRecordOf(view.observed, task))
    const isReady = records.some((record) => record?.serving && !record.closedPorts)
    return isReady ? ({ Kind: 'service', Name: service.name } as const) : null
  }

  if (upstream === undefined) return null
  const records = upstream.members.map(
    (it) => it.container && recordOfContainer(view, it.container),
  )
  const isReady = records.length === 0 || records.some((record) => record?.isReady)
  return isReady ? describeBackend(upstream) : null
}
