import type { IncomingMessage, ServerResponse } from 'node:http'
import { badRequest, messageOf, type Complaint } from './api-error.ts'
import type { Caller } from './deps.ts'

/** One request on its way to an answer. */
export interface RequestContext {
  readonly caller: Caller
  readonly req: IncomingMessage
  readonly res: ServerResponse
  readonly method: string
  /** Without the version prefix, decoded parts are the router's. */
  readonly path: string
  readonly query: URLSearchParams
}

export const newestMinor = 50
const oldestMinor = 24

export const apiVersion = `1.${newestMinor}`
export const minApiVersion = `1.${oldestMinor}`

/** Splits a request target: `/v1.NN/services?x=y` has the path `/services`. */
export function parseTarget(url: string): { path: string; query: URLSearchParams } {
  const target = withoutVersion(url)
  const mark = target.indexOf('?')
  const query = new URLSearchParams(mark < 0 ? '' : target.slice(mark + 1))
  return { path: mark < 0 ? target : target.slice(0, mark), query }
}

const versionPrefix = /^\/v(\d+)\.(\d+)(?=\/)/

export const withoutVersion = (url: string): string => url.replace(versionPrefix, '')

/** The minor number of an API version such as `1.41`; null for anything else. */
export function minorOf(version: unknown): number | null {
  const digits = typeof version === 'string' ? /^1\.(\d+)$/.exec(version)?.[1] : undefined
  return digits === undefined ? null : Number(digits)
}

/** The minor number of the version in a request target; null if it has none. */
export const requestedMinor = (url: string): number | null =>
  minorOf(versionPrefix.exec(url)?.slice(1).join('.'))

/** @throws ApiError 400 if the target has an API version that meshd does not implement. */
export function checkVersion(url: string): void {
  const [major, minor] = versionPrefix.exec(url)?.slice(1).map(Number) ?? []
  if (major === undefined || minor === undefined) return
  if (major > 1 || minor > newestMinor) {
    throw badRequest(
      `client version ${major}.${minor} is too new. Maximum supported API version is ${apiVersion}`,
    )
  }
  if (major < 1 || minor < oldestMinor) {
    throw badRequest(
      `client version ${major}.${minor} is too old. Minimum supported API version is ${minApiVersion}`,
    )
  }
}

export function sendJson(
  exchange: Pick<RequestContext, 'res'>,
  status: number,
  value: unknown,
): void {
  const body = Buffer.from(`${JSON.stringify(value)}\n`)
  exchange.res.writeHead(status, {
    'content-type': 'application/json',
    'content-length': body.length,
  })
  exchange.res.end(body)
}

/** Docker's clients read `message`; meshctl also reads the parts. */
export function sendComplaint(exchange: Pick<RequestContext, 'res'>, complaint: Complaint): void {
  const { status, ...parts } = complaint
  sendJson(exchange, status, { message: messageOf(complaint), ...parts })
}

/** Go's idea of a true flag in a query. */
export function isSet(query: URLSearchParams, name: string): boolean {
  const value = (query.get(name) ?? '').trim().toLowerCase()
  return !['', '0', 'no', 'false', 'none'].includes(value)
}

export function requiredVersion(query: URLSearchParams): number {
  const text = query.get('version') ?? ''
  if (/^\d{1,15}$/.test(text)) return Number(text)
  throw badRequest(
    `invalid swarm object version '${text}'`,
    'an update names the version that it was made from',
    'add ?version=N with the Version.Index of the object as you read it',
  )
}
