// Turns a call of an endpoint into an HTTP request. The dashboard also runs this file in the browser.
import type { BodyOf, EndpointName, QueryOf } from '#model/responses/endpoints/endpoints.ts'

type Parts<Name extends EndpointName> = {
  readonly query?: QueryOf<Name>
  /** The value of the `X-Registry-Auth` header. */
  readonly registryAuth?: string | null
}

type Options<Name extends EndpointName> = [BodyOf<Name>] extends [never]
  ? [options?: Parts<Name>]
  : [options: Parts<Name> & { readonly body: BodyOf<Name> }]

/** What follows the name in a call: the path's parameter if it has one, and then the options. */
export type CallArguments<Name extends EndpointName> = [Name] extends [`${string}{${string}`]
  ? [reference: string, ...Options<Name>]
  : Options<Name>

/** A query parameter. True is sent as `1` and an object as JSON; false and `{}` are omitted. */
type QueryValue = string | number | boolean | object | undefined
export type QueryValues = Readonly<Record<string, QueryValue>>

/** Returns the method, the encoded path without a version prefix, and the options of a call. */
export function toRequest<Name extends EndpointName>(name: Name, rest: CallArguments<Name>) {
  const [method, pattern] = name.split(' ') as ['GET' | 'POST' | 'DELETE', string]
  const [reference, options] = (pattern.includes('{') ? rest : ['', ...rest]) as unknown as [
    string,
    { query?: QueryValues; body?: unknown; registryAuth?: string | null }?,
  ]
  const segment = encodeURIComponent(reference)
  // Slashes and colons stay in an image's name, so that the audit log shows the name as it is.
  const segments = () => segment.replace(/%(?:2F|3A|40)/g, decodeURIComponent)
  return { method, path: pattern.replace('{}', segment).replace('{*}', segments), ...options }
}

/** Returns the query with its leading `?`, or '' if no parameter is set. */
export function formatQuery(query: QueryValues = {}): string {
  const params = new URLSearchParams()
  for (const [name, value] of Object.entries(query)) {
    if (value === undefined || value === false) continue
    if (typeof value !== 'object') params.set(name, value === true ? '1' : String(value))
    else if (Object.keys(value).length > 0) params.set(name, JSON.stringify(value))
  }
  return params.size === 0 ? '' : `?${params.toString()}`
}
