// The API calls that a browser may make through the dashboard. No response on this list holds a
// service's whole spec, so environment values stay out of the browser.
import type { IncomingMessage, ServerResponse } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { ApiCall } from '../../api-client/http-client.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import type { EndpointName } from '#model/responses/endpoints/endpoints.ts'
import type { CallerIdentity } from '#model/cluster/watch.ts'
import { hideRuleValues } from '#model/edge/rule-values.ts'
import type { EdgeSummary } from '#model/responses/extensions.ts'
import { listSpecFields } from '#model/spec-changes.ts'
import { readFields, refusal, sendValue } from './messages.ts'
import { pollDocument } from './poll-document.ts'
import { actionNames, performAction, type ActionName } from './service-actions.ts'

/** The pattern of an id or a name in a path. It cannot hold a slash, a dot or an escape. */
const name = String.raw`\w[\w-]*`
const anyOf = (...patterns: string[]): RegExp => new RegExp(`^/(?:${patterns.join('|')})$`)

/** The responses that are passed on with all their fields. */
const documents = [
  'GET /mesh/access',
  'GET /mesh/addresses',
  'GET /mesh/backup-targets',
  'GET /mesh/backups',
  'GET /mesh/backups/gaps',
  'GET /mesh/calls',
  'GET /mesh/certificates',
  'GET /mesh/images',
  'GET /mesh/ingress',
  'GET /mesh/notifications',
  'GET /mesh/releases',
  'GET /mesh/releases/{}',
  'GET /mesh/routes',
  'GET /mesh/routes/explain',
  'GET /mesh/routes/inspect',
  'GET /mesh/settings',
  'GET /mesh/stats',
  'GET /mesh/stats/nodes/{}',
  'GET /mesh/stats/nodes/{}/usage',
  'GET /mesh/stats/route',
  'GET /mesh/stats/services/{}',
  'GET /mesh/stats/services/{}/usage',
  'GET /mesh/volumes',
  'GET /services/{}/explanation',
  'GET /services/{}/traffic',
] as const satisfies EndpointName[]

/** The endpoints whose JSON the browser can read. */
export type ProxiedRead = (typeof documents)[number] | `GET /mesh/${'whoami' | 'edge' | 'doctor'}`

const documentPaths = anyOf(...documents.map((it) => it.slice('GET /'.length).replace('{}', name)))
const logPaths = anyOf(`(?:services|tasks)/${name}/logs`)
const specPath = anyOf(`services/(${name})/spec`)
const actionPaths = anyOf(`services/(${name})/(${actionNames.join('|')})`)

/**
 * How long the watch stream may stay silent before the next manager is tried. It is more than two
 * heartbeats.
 */
const watchTimeoutMs = 12_000

/** How the dashboard reaches the cluster. */
export interface ProxyOptions {
  readonly client: MeshClient
  /** Refuses writes, whatever the user's role allows. */
  readonly isReadOnly: boolean
  /** The name of the context that selects the cluster, if the user has given it a name. */
  readonly contextName?: string | undefined
}

/** The user and the context, as the browser gets them. */
export interface DashboardIdentity extends CallerIdentity {
  readonly Context: string | undefined
}

/**
 * Serves a request of a signed-in browser. None of its headers reach the cluster.
 *
 * @param target - The request's URL, whose path starts with `/api/`.
 * @throws ClientError 404 if the call is not on the allow-list, or the error of the call.
 */
export async function proxyApiCall(
  options: ProxyOptions,
  target: URL,
  req: IncomingMessage,
  res: ServerResponse,
): Promise<void> {
  const { client } = options
  const path = target.pathname.slice('/api'.length)
  const query = Object.fromEntries(target.searchParams)

  const [, service, action] = actionPaths.exec(path) ?? []
  if (req.method === 'POST' && service !== undefined && action !== undefined) {
    if (options.isReadOnly) {
      const hint = 'start `meshctl dashboard` without --read-only'
      throw refusal(403, 'read-only', 'this dashboard is read-only', '', hint)
    }
    const fields = await readFields(req)
    return sendValue(res, 200, await performAction(client, service, action as ActionName, fields))
  }

  if (req.method === 'GET') {
    const call = { method: 'GET', path, query } as const
    // Like the watch stream, these reads must work without a quorum.
    const read = { ...call, query: { ...query, stale: '1' } }

    // Endpoints with handling of their own.
    if (path === '/mesh/whoami') return sendValue(res, 200, await readIdentity(options))
    if (path === '/mesh/edge') {
      // The other settings include the dynamic configuration, which may hold password hashes.
      const brief = { query: { ...query, stale: true, brief: true } }
      const { Enabled, EntryPoints, Constraints } = await client.call('GET /mesh/edge', brief)
      const summary: EdgeSummary = { Enabled, EntryPoints, ...(Constraints && { Constraints }) }
      return sendValue(res, 200, summary)
    }
    if (path === '/mesh/doctor') return sendRedacted(res, await client.call('GET /mesh/doctor'))
    if (path === '/mesh/stats' && query['service'] === undefined) {
      return sendValue(res, 200, await pollDocument(client, path, query))
    }
    if (path === '/mesh/routes') {
      return sendRedacted(res, (await pollDocument(client, path))['Routes'])
    }
    if (path === '/mesh/routes/explain') return sendRedacted(res, await client.http.call(read))
    const [, specOf] = specPath.exec(path) ?? []
    if (specOf !== undefined) {
      const { Spec } = await client.call('GET /services/{}', specOf)
      return sendValue(res, 200, listSpecFields(Spec))
    }

    // Responses that are passed on.
    if (documentPaths.test(path)) return sendValue(res, 200, await client.http.call(read))
    if (path === '/events') return relay(client, { ...call, query: ofCluster(query) }, res)
  }

  throw refusal(404, 'not-found', `the dashboard does not offer ${req.method} ${target.pathname}`)
}

/**
 * Opens a stream for a signed-in browser: the watch, a tap or a log. None of them needs a quorum.
 *
 * @param target - The request's URL, whose path starts with `/api/`.
 * @throws ClientError 404 for any other path, or the error of the call.
 */
export async function openApiStream(
  { client }: ProxyOptions,
  target: URL,
  signal: AbortSignal,
): Promise<AsyncIterable<Buffer>> {
  const path = target.pathname.slice('/api'.length)
  const query = Object.fromEntries(target.searchParams)
  const call = { method: 'GET', path, query, signal } as const

  if (logPaths.test(path)) {
    return (await client.http.stream({ ...call, query: { ...query, stale: '1' } })).chunks
  }
  if (path === '/mesh/watch' || path === '/mesh/tap') {
    return (await client.http.stream({ ...call, timeoutMs: watchTimeoutMs })).chunks
  }
  throw refusal(404, 'not-found', `the dashboard does not offer the stream ${target.pathname}`)
}

/**
 * Returns the user as the browser should see it.
 *
 * @throws ClientError if the daemon is unreachable.
 */
export async function readIdentity(options: ProxyOptions): Promise<DashboardIdentity> {
  const { client, isReadOnly, contextName } = options
  const { User, Role } = await client.call('GET /mesh/whoami')
  return { User, Role: isReadOnly ? 'reader' : Role, Context: contextName }
}

/**
 * Restricts an events query to the cluster's events. The engine's events hold the labels of
 * containers and the commands of execs.
 */
function ofCluster(query: Record<string, string>): Record<string, string> {
  const filters = parseJsonObject(query['filters'] ?? '{}')
  if (filters === null) throw refusal(400, 'bad-request', 'filters must be a JSON object')
  return { ...query, filters: JSON.stringify({ ...filters, scope: ['swarm'] }) }
}

/** Sends a document without the values of header fields and queries in the rules that it quotes. */
const sendRedacted = (res: ServerResponse, document: unknown): void =>
  sendValue(res, 200, document, (_, value) =>
    typeof value === 'string' ? hideRuleValues(value) : value,
  )

async function relay(client: MeshClient, call: ApiCall, res: ServerResponse): Promise<void> {
  const closed = new AbortController()
  res.once('close', () => closed.abort())
  const { chunks } = await client.http.stream({ ...call, signal: closed.signal })
  // The cluster must not be able to make the browser render a response as a page of this origin.
  res.writeHead(200, { 'content-type': 'application/octet-stream' }).flushHeaders()
  await pipeline(chunks, res)
}
