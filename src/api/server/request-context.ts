import type { IncomingMessage, ServerResponse } from 'node:http'
import type { EndpointName, QueryOf, ResponseOf } from '#model/responses/endpoints/endpoints.ts'
import type { WriteResult } from '#model/responses/objects.ts'
import type { ErrorResponse } from '#model/responses/system.ts'
import type { AuditActor } from '../recorders/audit-log.ts'
import { badRequest, renderError, type ErrorBody } from './api-error.ts'
import type { Caller } from './deps.ts'
import { engineError } from './swarm-errors.ts'

/** One API request and its response, as passed to a handler. */
export interface RequestContext {
  readonly caller: Caller
  /** The caller for the audit log. Null if the node that forwarded the request logs it. */
  readonly actor: AuditActor | null
  readonly req: IncomingMessage
  readonly res: ServerResponse
  readonly method: string
  /** The request's path, without the version prefix, and still percent-encoded. */
  readonly path: string
  readonly query: URLSearchParams
  /** The route's decoded path parameter, usually a name or an id. Empty if the route has none. */
  readonly reference: string
}

/** A query of which only the parameters `Key` can be read. */
interface Query<Key extends string> extends URLSearchParams {
  get(name: Key): string | null
  has(name: Key): boolean
}

type KeyOf<Row> = Row extends object ? keyof Row & string : never

/** A request whose query, body and response have the types of a row of `Endpoints`. */
export interface EndpointRequest<Name extends EndpointName> extends RequestContext {
  /** Never set. It carries `Name` for the compiler. */
  readonly endpoint?: Name
  readonly query: Query<KeyOf<QueryOf<Name>>>
}

/** The minor number of the newest Docker API version that meshd implements. */
export const maxApiMinor = 52
const minApiMinor = 24

/** The newest supported API version, as sent in `Api-Version`. */
export const apiVersion = `1.${maxApiMinor}`
/** The oldest supported API version. */
export const minApiVersion = `1.${minApiMinor}`

/** Splits a request target: `/v1.NN/services?x=y` has the path `/services`. */
export function parseTarget(url: string): { path: string; query: URLSearchParams } {
  const target = withoutVersion(url)
  const queryStart = target.indexOf('?')
  const query = new URLSearchParams(queryStart < 0 ? '' : target.slice(queryStart + 1))
  return { path: queryStart < 0 ? target : target.slice(0, queryStart), query }
}

const versionPrefix = /^\/v(\d+)\.(\d+)(?=\/)/

/** Removes a leading `/v1.NN` from a request target. */
export const withoutVersion = (url: string): string => url.replace(versionPrefix, '')

/** The minor number of an API version such as `1.41`; null for anything else. */
export function minorOf(version: unknown): number | null {
  const digits = typeof version === 'string' ? /^1\.(\d+)$/.exec(version)?.[1] : undefined
  return digits === undefined ? null : Number(digits)
}

/** The minor number of the version in a request target; null if it has none. */
export const requestedMinor = (url: string): number | null =>
  minorOf(versionPrefix.exec(url)?.slice(1).join('.'))

/**
 * Checks the API version of a request target.
 *
 * @param engineMinor - The engine's newest version. A client that is pinned to it must keep working.
 * @throws ApiError 400 if neither meshd nor the engine has the version.
 */
export function checkVersion(url: string, engineMinor = 0): void {
  const [major, minor] = versionPrefix.exec(url)?.slice(1).map(Number) ?? []
  if (major === undefined || minor === undefined) return
  const maxMinor = Math.max(maxApiMinor, engineMinor)
  if (major > 1 || minor > maxMinor) {
    throw badRequest(
      `client version ${major}.${minor} is too new. Maximum supported API version is 1.${maxMinor}`,
    )
  }
  if (major < 1 || minor < minApiMinor) {
    throw badRequest(
      `client version ${major}.${minor} is too old. Minimum supported API version is ${minApiVersion}`,
    )
  }
}

/** Sends the JSON response of an endpoint. */
export const sendJson = <Name extends EndpointName = never>(
  request: EndpointRequest<Name>,
  status: number,
  value: NoInfer<ResponseOf<Name>>,
): void => writeJson<unknown>(request, status, value)

/** Sends JSON that `Endpoints` does not describe. The caller must name its type. */
export function writeJson<Body = never>(
  { res }: { res: ServerResponse },
  status: number,
  value: NoInfer<Body>,
): void {
  const body = Buffer.from(`${JSON.stringify(value)}\n`)
  res.writeHead(status, { 'content-type': 'application/json', 'content-length': body.length })
  res.end(body)
}

/** Answers an update for which Docker's response has no body. It gets one if there are warnings. */
export function sendUpdated(request: RequestContext, Warnings: readonly string[]): void {
  if (Warnings.length > 0) return writeJson<WriteResult>(request, 200, { Warnings })
  request.res.writeHead(200, { 'content-length': 0 }).end()
}

/** Sends a complete error response. */
export function sendError(request: Pick<RequestContext, 'res'>, error: ErrorBody): void {
  writeJson<ErrorResponse>(request, error.status, renderError(error))
}

/**
 * Reads a boolean query parameter. Docker reads some parameters with Go's `ParseBool`, and others
 * with a list of its own. A value is true unless one of the two reads it as false.
 */
export function queryFlag<Key extends string>(query: Query<Key>, name: NoInfer<Key>): boolean {
  const value = (query.get(name) ?? '').trim().toLowerCase()
  return !['', '0', 'no', 'f', 'false', 'none'].includes(value)
}

/**
 * Reads the `version` parameter of an update, which is the object version that the client read.
 *
 * @param kind - Only for these kinds does Swarm have words of its own.
 * @throws ApiError 400 if it is missing or not a number.
 */
export function requiredVersion(query: URLSearchParams, kind?: 'secret' | 'config'): number {
  const text = query.get('version') ?? ''
  if (/^\d{1,15}$/.test(text)) return Number(text)
  throw badRequest(
    `invalid swarm object version '${text}'`,
    'an update must name the version that it is based on',
    "add ?version=N, where N is the object's Version.Index",
  ).asInSwarm(kind ? engineError(`invalid ${kind} version`) : null)
}

/** Sends the headers at once, which shows the calling node that this one runs, and then the body. */
export async function sendSlowJson<Name extends EndpointName = never>(
  { res }: EndpointRequest<Name>,
  body: Promise<NoInfer<ResponseOf<Name>>>,
): Promise<void> {
  res.writeHead(200, { 'content-type': 'application/json' }).flushHeaders()
  res.end(`${JSON.stringify(await body)}\n`)
}
