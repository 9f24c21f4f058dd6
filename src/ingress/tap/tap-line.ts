import { formatHostPort } from '#mesh/base/host-port.ts'
import type { FailureKind } from '#wire/ingress-series.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import type { TapLine } from '#wire/tap.ts'
import { latin1 } from '../http/message/char-classes.ts'
import { phases, type RequestTrace } from './request-trace.ts'

/** Why a response is incomplete, unless the client has left. */
const interruptions: Readonly<Partial<Record<FailureKind, string>>> = {
  'broken-answer': 'the task broke off the response',
  'answer-timeout': 'the task did not finish the response in time',
  'client-timeout': 'the client was too slow',
  'bad-request': 'the request became invalid',
  exhausted: 'the node ran out of resources',
}

/** Describes a request that has ended. The daemon escapes the texts when it reads them. */
export function toTapLine(trace: RequestTrace, requestId: string, ageMs: number): TapLine {
  const { bytes, methodTo, hostTo, targetTo, endpoint } = trace
  const path = hideValues(bytes.toString('latin1', hostTo, targetTo))
  return {
    ageMs,
    requestId,
    client: trace.client,
    caller: trace.caller === null ? '' : latin1(trace.caller),
    method: bytes.toString('latin1', 0, methodTo),
    host: bytes.toString('latin1', methodTo, hostTo),
    path: trace.isTargetCut ? `${path}...` : path,
    ...(trace.hasUserAgent && { userAgent: bytes.toString('latin1', targetTo, trace.userAgentTo) }),
    status: trace.status,
    route: trace.route?.name ?? '',
    service: trace.service,
    task: endpoint === null ? '' : taskOf(endpoint),
    taskNode: endpoint === null || endpoint.server ? '' : endpoint.node,
    stoppedAt: stepOf(trace, trace.stoppedAt),
    slowestStep: stepOf(trace, trace.slowestStep),
    reason: reasonOf(trace, trace.isComplete),
    retries: trace.retries,
    guardsMs: trace.spentIn(phases.guards),
    waitMs: trace.spentIn(phases.wait),
    connectMs: trace.spentIn(phases.connect),
    answerMs: trace.spentIn(phases.answer),
    sendMs: trace.spentIn(phases.send),
    notable: trace.notable,
  }
}

/** Removes the values of a target's query, its path parameters such as `;jsessionid=`, and a fragment. */
function hideValues(target: string): string {
  const [, path = '', query] = /^([^?#]*)(?:\?([^#]*))?/.exec(target) ?? []
  const shownPath = path.replace(/;.*/s, ';*')
  if (query === undefined) return shownPath

  // A parameter without a value may itself be a token, also with the padding of Base64.
  const names = query.split('&').map((part) => /^[\w.%[\]-]{1,32}=(?=[^=])/.exec(part)?.[0] ?? '*')
  return `${shownPath}?${names.join('&')}`
}

const taskOf = ({ task, server, targetPort }: Endpoint): string =>
  server === undefined ? task : formatHostPort({ host: server.host, port: targetPort })

function stepOf({ route }: RequestTrace, index: number): TapLine['stoppedAt'] {
  const middlewares = route?.middlewares ?? []
  const kind = middlewares[index]?.kind
  return kind === undefined ? null : { kind, fromEnd: middlewares.length - index }
}

/** Returns why the ingress itself has answered, or why the response is incomplete. Empty for any other request. */
export function reasonOf(
  { isDrained, failure, reason, detail, status }: RequestTrace,
  isComplete: boolean,
): string {
  if (isDrained) return 'the stream was closed because its task stops'
  if (!isComplete) return interruptions[failure ?? 'client-gone'] ?? 'the client left'
  if (status < 400) return ''
  return detail === '' ? reason : `${reason} (${detail})`
}
