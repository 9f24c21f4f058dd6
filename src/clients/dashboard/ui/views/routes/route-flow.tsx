// The way of a request through a route: entry point → rule → middlewares → tasks.
import type { ComponentChildren, JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { ApiRouter, EdgeSummary } from '#model/responses/extensions.ts'
import type { ApiRouteTarget, RouteDetails } from '#model/responses/route-details.ts'
import type { TappedRequest } from '#model/responses/tap.ts'
import type { ReplicaOutlier } from '#model/stats/stats-api.ts'
import { describeMiddlewareKind } from '../../../../api-client/explanation-text.ts'
import { sortByName } from '../../logic/cluster-state.ts'
import { formatLatency } from '../../logic/format.ts'
import { labelOf, type Tone } from '../../logic/health.ts'
import { serviceHref } from '../../logic/location.ts'
import { hasFailedInMiddleware, type RouteTimes } from '../../logic/routes/recent-requests.ts'
import { nameOfNode, servicesById } from '../../store.ts'
import { Guards, Health, RelativeTime, ShowMore, Status } from '../elements.tsx'

const itemsPerPage = 6

interface FlowProps {
  readonly router: ApiRouter
  readonly details: RouteDetails
  readonly edge: EdgeSummary | undefined
  readonly times: RouteTimes
  readonly failure: TappedRequest | undefined
  readonly outliers: readonly ReplicaOutlier[]
}

export function RouteFlow(props: FlowProps): JSX.Element {
  const { router, details } = props
  const kind = details.Targets[0]?.Kind ?? 'task'
  return (
    <ol class="flow" aria-label="The way of a request">
      <Stage title="Entry points" items={entryItems(props)} />
      <Stage title="Rule" items={[<Rule router={router} details={details} />]} />
      <Stage title="Middlewares" items={middlewareItems(props)} />
      <Stage title={targetTitles[kind]} items={targetItems(props)} />
    </ol>
  )
}

const targetTitles = { task: 'Tasks', container: 'Containers', server: 'Servers' }

function Stage({ title, items }: { title: string; items: readonly JSX.Element[] }): JSX.Element {
  const [limit, setLimit] = useState(itemsPerPage)
  return (
    <li class="card stage">
      <h2>{title}</h2>
      {items.length === 0 ? <p class="note">None</p> : items.slice(0, limit)}
      <ShowMore remaining={items.length - limit} onClick={() => setLimit(limit + 50)} />
    </li>
  )
}

/** A box of a stage. A `tone` makes it stand out. */
const Item = (props: {
  title: ComponentChildren
  aside?: ComponentChildren
  tone?: Tone | undefined
  children?: ComponentChildren
}): JSX.Element => (
  <div class={`stage-item ${props.tone ?? ''}`}>
    <div class="stage-item-title">
      <b>{props.title}</b>
      {props.aside}
    </div>
    {props.children}
  </div>
)

/** The colour of a box, and the text beside its title. */
interface ItemMarks {
  readonly tone?: Tone
  readonly aside?: JSX.Element
}

const failureMarks = (text: string): ItemMarks => ({
  tone: 'bad',
  aside: <Status tone="bad">{text}</Status>,
})

/** Shows the median time that recent requests have spent in a middleware or a task, if it is known. */
function timingMarks(ms: number | undefined, isSlow: boolean): ItemMarks {
  if (ms === undefined) {
    return isSlow ? { tone: 'warn', aside: <Status tone="warn">slow</Status> } : {}
  }
  const aside = (
    <span class="timing" title="The median of its recent requests">
      {isSlow ? <Status tone="warn">slow, {formatLatency(ms)}</Status> : formatLatency(ms)}
    </span>
  )
  return { aside, ...(isSlow && { tone: 'warn' }) }
}

function describeTls({ TLS }: ApiRouter, entryPoint: string): string {
  if (TLS === 'passthrough') return 'TLS, passed through to the task'
  if (TLS === 'redirect' && entryPoint === 'web') return 'redirects to HTTPS'
  if (TLS === 'none') return 'no TLS'
  return TLS === 'mutual' ? 'needs a client certificate' : 'TLS'
}

function entryItems({ router, details, edge }: FlowProps): JSX.Element[] {
  const entryPoints = (router.EntryPoints ?? []).map((name) => {
    const port = edge?.EntryPoints.find(({ Name }) => Name === name)?.Port
    return (
      <Item title={name} aside={port && <code>:{port}</code>}>
        <div class="note">{describeTls(router, name)}</div>
      </Item>
    )
  })

  const byCertificate = Map.groupBy(details.Hosts, ({ Certificate }) => Certificate?.ID)
  return [
    ...entryPoints,
    ...[...byCertificate.values()].map((hosts) => <HostsCertificate hosts={hosts} />),
  ]
}

/** The certificate that some hosts share. */
function HostsCertificate({ hosts }: { hosts: RouteDetails['Hosts'] }): JSX.Element {
  const report = hosts[0]?.Certificate
  const state = report ? (
    <Health of={labelOf(report.Health)} />
  ) : (
    <Status tone="warn">self-signed</Status>
  )
  return (
    <Item title={<a href="#/ingress">Certificate</a>} aside={state}>
      <div class="note clamped">
        {report?.IsDefault && 'the default, for '}
        {hosts.map(({ Name }) => Name).join(', ')}
      </div>
      {report?.NotAfter && (
        <div class="note">
          {report.Issuer}; expiry <RelativeTime atMs={Date.parse(report.NotAfter)} />
        </div>
      )}
    </Item>
  )
}

function Rule({ router, details }: Pick<FlowProps, 'router' | 'details'>): JSX.Element {
  const { Rule: rule, Priority, ShadowedBy, Guards: guards = [] } = router
  const ofSteps = new Set(details.Middlewares.map(({ Guard }) => Guard))
  return (
    <Item
      title={`Priority ${Priority}`}
      tone={ShadowedBy && 'warn'}
      aside={ShadowedBy && <Status tone="warn">shadowed</Status>}
    >
      <div class="rule">{rule || 'everything'}</div>
      <Guards texts={guards.filter((text) => !ofSteps.has(text))} />
    </Item>
  )
}

function middlewareItems({ router, details, times, failure }: FlowProps): JSX.Element[] {
  // A router that could not be built has only the names that it declares.
  if (details.Middlewares.length === 0) {
    return (router.Middlewares ?? []).map((name) => (
      <Item title={name} aside={<span class="note">not applied</span>} />
    ))
  }

  const failing = failure && hasFailedInMiddleware(failure) ? failure.Middleware : null
  return details.Middlewares.map(({ Name, Kind, Guard, ServiceID = '' }) => {
    const kind = describeMiddlewareKind(Kind, router.Protocol)
    const name = Name ?? Kind
    const marks =
      name === failing
        ? failureMarks('failing')
        : timingMarks(times.guardsMs.get(name), times.slowGuards.includes(name))
    const called = servicesById.value.get(ServiceID)?.Name
    return (
      <Item title={Name ?? kind} {...marks}>
        <div class="note">
          {kind}
          {called && (
            <>
              , calls{' '}
              <a class="inline-link" href={serviceHref(called)}>
                {called}
              </a>
            </>
          )}
        </div>
        {Guard && <Guards texts={[Guard]} />}
      </Item>
    )
  })
}

function targetItems(props: FlowProps): JSX.Element[] {
  const { router, details } = props
  if (details.Targets.length === 0) {
    return (router.Targets ?? []).map((name) => (
      <Item title={name} aside={<Status tone="idle">no ready task</Status>} />
    ))
  }

  // In a list that is cut off, the targets that need a look come first.
  const isFine = (target: ApiRouteTarget): boolean => marksOf(target, props).tone === undefined
  const targets = sortByName(details.Targets)
  if (targets.length > itemsPerPage) targets.sort((a, b) => Number(isFine(a)) - Number(isFine(b)))
  return targets.map((target) => <Target target={target} marks={marksOf(target, props)} />)
}

function marksOf({ Name, Port, State }: ApiRouteTarget, { times, outliers }: FlowProps): ItemMarks {
  if (State !== 'ready') return failureMarks(State === 'closed' ? 'port closed' : 'unhealthy')
  // The figures name a container with its port.
  const kind = outliers.find((it) => it.Name === Name || it.Name === `${Name}:${Port}`)?.Kind
  if (kind === 'failing') return failureMarks('failing')
  return timingMarks(times.tasksMs.get(Name), kind === 'slow' || times.slowTasks.includes(Name))
}

function Target({ target, marks }: { target: ApiRouteTarget; marks: ItemMarks }): JSX.Element {
  const { Name, Port, NodeID, ServiceID } = target
  const service = servicesById.value.get(ServiceID)
  return (
    <Item title={service ? <a href={serviceHref(service.Name)}>{Name}</a> : Name} {...marks}>
      <div class="note">
        {NodeID === '' ? 'outside the cluster' : `on ${nameOfNode(NodeID)}, port ${Port}`}
      </div>
    </Item>
  )
}
