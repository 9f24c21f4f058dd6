// Words the explanation of a request, for `meshctl route explain` and the dashboard.
import { middlewareRows } from '#model/edge/middleware.ts'
import type {
  ApiRouteExplanation,
  ExplainedStep,
  RequestOutcome,
  RequestPart,
  RouteQuestion,
} from '#model/responses/route-explanation.ts'

/** Returns the lines of an explanation by the title of their section. A section may have no lines. */
export function describeExplanation(
  request: Required<RouteQuestion>,
  explanation: ApiRouteExplanation,
): Record<string, readonly string[]> {
  const { EntryPoint, Node, Path } = explanation
  const only = EntryPoint?.Listen ? `, only on ${EntryPoint.Listen.join(' and ')}` : ''
  const trust = EntryPoint?.TrustsClient ? ', a trusted proxy' : ''
  const givenPath = /\/\/[^/?#]*([^?#]*)/.exec(request.URL)?.[1] || '/'
  return {
    Request: [`${request.Method} ${request.URL} from ${request.Client}${trust}`],
    'Entry point': EntryPoint
      ? [`${EntryPoint.Name}, port ${EntryPoint.Port} of ${Node}${only}`]
      : [],
    Certificate: certificateLines(explanation),
    Path: Path === undefined || Path === givenPath ? [] : [`rules see ${Path}`],
    Router: routerLines(explanation),
    'Not chosen': loserLines(explanation),
    Middlewares: middlewareLines(explanation),
    Tasks: taskLines(explanation),
    Result: resultLines(explanation),
  }
}

function certificateLines({ TLS, Certificate }: ApiRouteExplanation): string[] {
  if (TLS === undefined) return []
  const lines: string[] = []
  if (Certificate === undefined) {
    lines.push('the self-signed default, which clients do not trust; see `meshctl cert ls`')
  } else {
    const { Names, IsDefault, Status, Issuer, NotAfter = '' } = Certificate
    const names = `${IsDefault ? 'the default, for ' : ''}${Names.join(', ') || 'no name'}`
    lines.push(`${names} (${Status}), issued by ${Issuer}, until ${NotAfter.slice(0, 10)}`)
  }

  if (TLS.MinVersion === '1.3') lines.push('TLS 1.3 is required')
  if (TLS.ClientCertificate !== 'none') {
    const check = TLS.VerifiesClient ? 'and is verified' : 'but is not verified'
    lines.push(`a client certificate is ${TLS.ClientCertificate}, ${check}`)
  }
  return lines
}

function routerLines({ EntryPoint, Route }: ApiRouteExplanation): string[] {
  if (Route === undefined) return EntryPoint ? ['none; the entry point answers'] : []
  if (Route.IsFallback) return ["none; the Swarm's Traefik gets it, and applies its own routers"]
  if (Route.Router === undefined) return [Route.Name]

  const { ServiceName, Rule, Priority, TLS, Problems } = Route.Router
  const protocol = TLS === 'passthrough' ? ' (TCP, with TLS passed through)' : ' (TCP)'
  return [
    `${Route.Name} of ${ServiceName}${Route.Protocol === 'tcp' ? protocol : ''}`,
    `rule ${Rule}, priority ${Priority}`,
    ...Problems.map((problem) => `problem: ${problem}`),
  ]
}

function loserLines(explanation: ApiRouteExplanation): string[] {
  const { OtherRoutes, OmittedRoutes } = explanation
  const lines = OtherRoutes.map((loser) => `${loser.Name}: ${whyLost(loser, explanation)}`)
  return OmittedRoutes === 0 ? lines : [...lines, `and ${OmittedRoutes} more`]
}

const partNames: Readonly<Record<RequestPart, string>> = {
  host: 'the host',
  path: 'the path',
  method: 'the method',
  header: 'the header fields',
  query: 'the query',
  client: "the client's address",
  alpn: 'the ALPN protocols',
}

function whyLost(
  { Reason, Unmet = [], Router }: ApiRouteExplanation['OtherRoutes'][number],
  { Route: winner, EntryPoint }: ApiRouteExplanation,
): string {
  switch (Reason) {
    case 'entry-point': {
      const others = Router?.EntryPoints?.filter((name) => name !== EntryPoint?.Name)
      return `is only on ${others?.join(', ') ?? 'another entry point'}`
    }
    case 'needs-tls':
      return 'serves only connections with TLS'
    case 'needs-cleartext':
      return 'serves only connections without TLS'
    case 'rule':
      return `${Router?.Rule ?? 'its rule'} does not match ${Unmet.map((part) => partNames[part]).join(' and ')}`
    case 'precedence':
      return describePrecedence(Router?.Priority, winner?.Router?.Priority)
    case 'path-guard':
      return `matches, but its task could read the path as one that ${winner?.Name} guards`
    case 'preempted':
      return `matches, but ${winner ? `${winner.Name} gets the connection` : 'the entry point answers first'}`
    case 'not-served':
      return `is not served: ${Router?.Problems.at(-1) ?? 'see `meshctl route ls`'}`
  }
}

/** Says why a matching router with `priority` comes after the winner. */
const describePrecedence = (priority = 0, winningPriority = 0): string =>
  priority < winningPriority
    ? `matches, but has the lower priority ${priority}`
    : `matches with priority ${priority}, but exact hosts come first, then guarded routes, and then the routers by name`

/** The rows of the middlewares. A newer daemon may name a kind that has none here. */
const rowsByKind: Partial<typeof middlewareRows> = middlewareRows

/** Returns Traefik's name for a kind of middleware. */
export function describeMiddlewareKind(kind: ExplainedStep['Kind'], protocol = 'http'): string {
  if (protocol === 'tcp' && kind === 'in-flight') return 'inflightconn'
  return rowsByKind[kind]?.traefikName ?? kind
}

const middlewareLines = ({ Middlewares, Outcome, Route }: ApiRouteExplanation): string[] =>
  Middlewares.map((step) => {
    const kind = describeMiddlewareKind(step.Kind, Route?.Protocol)
    const title = step.Name === undefined ? kind : `${step.Name} (${kind})`
    return `${title}: ${describeEffect(step, Outcome)}`
  })

function describeEffect(
  { Kind, Effect, Path, Fields }: ExplainedStep,
  outcome: RequestOutcome,
): string {
  switch (Effect) {
    case 'answers':
      return outcome.Kind === 'close' ? 'refuses the client' : 'answers the request'
    case 'undecided':
      return `would check the ${rowsByKind[Kind]?.guard ?? 'request'}`
    case 'limits':
      return 'lets it pass, unless the limit is reached'
    case 'shows-page':
      return 'replaces the answer with an error page'
    case 'not-reached':
      return 'is not reached'
    case 'passes': {
      const changes = [...(Path ? [`the path to ${Path}`] : []), ...(Fields ?? [])]
      return changes.length === 0 ? 'lets it pass' : `changes ${changes.join(', ')}`
    }
  }
}

function taskLines({ Upstream }: ApiRouteExplanation): string[] {
  if (Upstream === undefined) return []
  const { Tasks, ServiceName, IsAsleep } = Upstream
  if (Tasks.length === 0) {
    return [IsAsleep ? `none; ${ServiceName} is asleep` : `none of ${ServiceName} is ready`]
  }
  return Tasks.map(({ Name, Node, Port, IsCanary }) => {
    const place = Node === '' ? 'outside the cluster' : `on ${Node}`
    return `${Name} ${place}, port ${Port}${IsCanary ? ' (canary)' : ''}`
  })
}

const conditionLines = {
  'client-certificate': 'only with an accepted client certificate; otherwise the handshake fails',
  'basic-auth': 'only if the password is right; otherwise 401',
  crowdsec: 'only if CrowdSec has not banned the client',
  appsec: 'only if AppSec allows the request',
  'forward-auth': 'only if the login server agrees; otherwise the client gets its answer',
}

const resultLines = (explanation: ApiRouteExplanation): string[] => [
  describeOutcome(explanation),
  ...explanation.Conditions.map((condition) => conditionLines[condition]),
]

function describeOutcome({ Outcome, Upstream, Route }: ApiRouteExplanation): string {
  const receiver = `${Upstream?.ServiceName}${Upstream?.IsAsleep ? ' wakes, and' : ''}`
  const isPassedOn = Outcome.Kind === 'forward' || Outcome.Kind === 'relay'
  // As a last resort, the edge tries the tasks whose port is closed. The router does not count those.
  const hasNoTask = Upstream?.Tasks.length === 0 || Route?.Router?.Tasks === 0
  if (isPassedOn && Upstream && hasNoTask && !Upstream.IsAsleep) {
    return `the client gets an error, because no task of ${Upstream.ServiceName} is ready at that port`
  }

  switch (Outcome.Kind) {
    case 'forward':
      return `${receiver} gets the request for ${Outcome.Target}`
    case 'relay':
      return `${receiver} gets the connection, and the edge does not read the request`
    case 'respond': {
      const detail = Outcome.Location ? `a redirect to ${Outcome.Location}` : Outcome.Reason
      return `the edge answers ${Outcome.Status}${detail && `: ${detail}`}`
    }
    case 'close':
      return `the edge closes the connection: ${Outcome.Reason}`
    case 'no-entry-point':
      return Outcome.Reason
  }
}
