// The cluster's account at one CA. acme-client signs the requests and handles the directory and the
// nonces. Its high-level calls are not used: they sleep through a Retry-After of any length, cannot
// be cancelled, and drop the type of a problem.
import library from 'acme-client'
import * as z from 'zod'
import type { Clock } from '#mesh/base/clock.ts'
import { describeProblem, type CaOrder } from '#model/certificates/order-machine.ts'
import { directoryOf, type AcmeSettings } from '#model/edge/acme-settings.ts'
import { callHttp, orderError, type HttpCallResult } from './http-call.ts'

/** The layers below acme-client's `Client`, which its types omit. */
interface ClientLayers {
  readonly http: {
    maxBadNonceRetries: number
    request(url: string, method: string, options?: { data?: unknown }): Promise<HttpCallResult>
  }
  readonly api: {
    accountUrl: string | null
    apiRequest(url: string, payload: object | null): Promise<HttpCallResult>
    apiResourceRequest(
      resource: string,
      payload: object,
      validStatusCodes?: number[],
      options?: { includeJwsKid: boolean },
    ): Promise<HttpCallResult>
  }
}

const problem = z.object({ type: z.string().optional(), detail: z.string().optional() })
const orderSchema = z.object({
  status: z.string(),
  finalize: z.string(),
  authorizations: z.array(z.string()),
  certificate: z.string().optional(),
  error: problem.optional(),
})
const authorizationSchema = z.object({
  status: z.string(),
  challenges: z.array(
    z.object({
      type: z.string(),
      url: z.string(),
      status: z.string(),
      token: z
        .string()
        .regex(/^[\w-]{1,256}$/)
        .optional(),
      error: problem.optional(),
    }),
  ),
})
const accountSchema = z.object({ contact: z.array(z.string()).nullish() })

/** A CA may reject any nonce. The library's five retries fail too often if half are rejected. */
const maxBadNonceRetries = 20
const badNonce = 'urn:ietf:params:acme:error:badNonce'

/** What a session needs. Aborting `signal` ends its requests. */
export interface AcmeSessionOptions {
  readonly acme: AcmeSettings
  readonly accountKeyPem: string
  readonly clock: Pick<Clock, 'nowMs'>
  readonly signal: AbortSignal
}

/** The calls of RFC 8555 that an order needs. Each rejects with MeshError `acme/failed`. */
export class AcmeSession {
  readonly #options: AcmeSessionOptions
  readonly #client: library.Client
  readonly #api: ClientLayers['api']
  #registration: Promise<void> | null = null

  constructor(options: AcmeSessionOptions) {
    this.#options = options
    const directoryUrl = directoryOf(options.acme)
    this.#client = new library.Client({ directoryUrl, accountKey: options.accountKeyPem })
    const { http, api } = this.#client as unknown as ClientLayers
    http.maxBadNonceRetries = maxBadNonceRetries
    http.request = (url, method, { data } = {}) => this.#send(url, method.toUpperCase(), data)
    this.#api = api
  }

  /** Returns the URL of a new order for one name. */
  async createOrder(name: string): Promise<string> {
    await this.#register()
    const identifiers = [{ type: 'dns', value: name }]
    const { headers } = this.#accept(
      await this.#api.apiResourceRequest('newOrder', { identifiers }),
    )
    if (headers.location !== undefined) return headers.location
    throw orderError('rejected', 'the CA created an order without a URL')
  }

  /** Reads an order. `retryAfterMs` is the CA's advice on when to read it again. */
  async readOrder(url: string): Promise<CaOrder & { readonly retryAfterMs: number | null }> {
    const response = await this.#post(url, null)
    const order = parse(orderSchema, response)
    const [authorizationUrl] = order.authorizations
    if (authorizationUrl === undefined || !['pending', 'invalid'].includes(order.status)) {
      return { ...order, retryAfterMs: this.#retryAfterMs(response) }
    }
    const second = await this.#post(authorizationUrl, null)
    const authorization = parse(authorizationSchema, second)
    return { ...order, authorization, retryAfterMs: this.#retryAfterMs(second) }
  }

  /** Returns the key authorization for a token (RFC 8555 §8.1). */
  keyAuthorization(token: string): Promise<string> {
    const challenge = { type: 'http-01', token, url: '', status: 'pending' } as const
    return this.#client.getChallengeKeyAuthorization(challenge)
  }

  /** Returns the self-signed certificate of a TLS-ALPN-01 challenge (RFC 8737 §3). */
  async alpnCertificate(name: string, keyAuthorization: string, keyPem: string): Promise<string> {
    const authorization = { identifier: { type: 'dns', value: name } } as library.Authorization
    const [, chain] = await library.crypto.createAlpnCertificate(
      authorization,
      keyAuthorization,
      keyPem,
    )
    return chain.toString()
  }

  /** Requests the validation of a challenge. */
  async validate(url: string): Promise<void> {
    await this.#register()
    const response = await this.#api.apiRequest(url, {})
    // A previous leader's request may have completed the challenge since it was read.
    if (!problemOf(response).type?.endsWith(':malformed')) this.#accept(response)
  }

  /** Sends the CSR. It has no common name, which could not hold more than 64 characters. */
  async finalize(url: string, name: string, keyPem: string): Promise<void> {
    const [, csr] = await library.crypto.createCsr({ altNames: [name] }, keyPem)
    await this.#register()
    const response = await this.#api.apiRequest(url, { csr: library.crypto.getPemBodyAsB64u(csr) })
    // A previous leader's request may have finalized the order since it was read.
    if (!problemOf(response).type?.endsWith(':orderNotReady')) this.#accept(response)
  }

  /** Returns the chain as PEM. */
  async download(url: string): Promise<string> {
    return parse(z.string(), await this.#post(url, null))
  }

  /** Finds or creates the account. For a known key, the CA returns the existing one (§7.3.1). */
  #register(): Promise<void> {
    this.#registration ??= this.#createAccount().catch((error: unknown) => {
      this.#registration = null
      throw error
    })
    return this.#registration
  }

  async #createAccount(): Promise<void> {
    const { Email } = this.#options.acme
    const contact = Email === undefined ? [] : [`mailto:${Email}`]
    const payload = { termsOfServiceAgreed: true, ...(contact.length > 0 && { contact }) }
    const response = this.#accept(
      await this.#api.apiResourceRequest('newAccount', payload, [], { includeJwsKid: false }),
    )
    const url = response.headers.location
    if (url === undefined) throw orderError('rejected', 'the CA created an account without a URL')
    this.#api.accountUrl = url
    const known = accountSchema.safeParse(response.data).data?.contact ?? []
    if (response.status === 200 && contact.length > 0 && known.join() !== contact.join()) {
      this.#accept(await this.#api.apiRequest(url, { contact }))
    }
  }

  async #post(url: string, payload: object | null): Promise<HttpCallResult> {
    await this.#register()
    return this.#accept(await this.#api.apiRequest(url, payload))
  }

  async #send(url: string, method: string, json: unknown): Promise<HttpCallResult> {
    const { acme, signal } = this.#options
    if (!url.startsWith('https:')) throw orderError('rejected', `the CA's URL ${url} is not HTTPS`)
    const headers = json === undefined ? {} : { 'content-type': 'application/jose+json' }
    const response = await callHttp({ method, url, headers, json, caPem: acme.CaPem, signal })
    // The library reads the directory and nonces itself, and would hide why that failed.
    return method === 'POST' ? response : this.#accept(response)
  }

  #accept(response: HttpCallResult): HttpCallResult {
    const { status } = response
    if (status >= 200 && status < 300) return response
    const found = problemOf(response)
    const message = found.type ? describeProblem(found) : `the CA responded with status ${status}`
    const retryAfterMs = this.#retryAfterMs(response)
    if (status === 429 || found.type?.endsWith(':rateLimited')) {
      throw orderError('rate-limited', message, retryAfterMs)
    }
    if (found.type?.endsWith(':accountDoesNotExist')) this.#registration = null
    const isTransient = status >= 500 || found.type === badNonce
    throw orderError(isTransient ? 'unavailable' : 'rejected', message, retryAfterMs)
  }

  /** Retry-After is a number of seconds or a date (RFC 9110 §10.2.3). */
  #retryAfterMs({ headers }: HttpCallResult): number | null {
    const text = headers['retry-after'] ?? ''
    const nowMs = this.#options.clock.nowMs()
    const waitMs = /^\d{1,9}$/.test(text) ? Number(text) * 1000 : Date.parse(text) - nowMs
    return waitMs > 0 ? waitMs : null
  }
}

const problemOf = ({ status, data }: HttpCallResult): z.infer<typeof problem> =>
  (status >= 400 ? problem.safeParse(data).data : undefined) ?? {}

function parse<T>(schema: z.ZodType<T>, { data }: HttpCallResult): T {
  const result = schema.safeParse(data)
  if (result.success) return result.data
  const field = result.error.issues[0]?.path.join('.') || 'the body'
  throw orderError('rejected', `the CA's response does not follow RFC 8555 in ${field}`)
}
