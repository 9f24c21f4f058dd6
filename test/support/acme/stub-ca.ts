// An ACME server that behaves like Pebble 2.10 where that differs from Debian's: certificates have an
// empty subject, finalize has no Location, challenges come in any order, and one kind has no token.
import { createPrivateKey, createPublicKey, randomBytes, verify, type KeyObject } from 'node:crypto'
import { once } from 'node:events'
import type { ServerResponse } from 'node:http'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import * as der from '#mesh/identity/der.ts'
import { signatureAlgorithmOf, signDer } from '#mesh/identity/sign-der.ts'
import { certificatePem } from '#mesh/identity/pem.ts'
import { dayMs, selfSigned } from './key-pairs.ts'

export interface StubOrder {
  readonly name: string
  readonly token: string
  status: 'pending' | 'ready' | 'processing' | 'valid' | 'invalid'
  certificate?: string
  hasFailed?: boolean
  readonly replaces: string | undefined
  readonly profile: string | undefined
  /** The index of its account in `accounts`. */
  readonly account: number
}

interface Jws {
  readonly protected: string
  readonly payload: string
  readonly signature: string
}

/** A response that replaces the regular one. */
export interface StubProblem {
  readonly status: number
  readonly type: string
  readonly retryAfter?: string
}

const profiles = { classic: '90 days', shortlived: '6 days' }
const problemPrefix = 'urn:ietf:params:acme:error:'

export class StubCa implements AsyncDisposable {
  readonly orders: StubOrder[] = []
  /** The public keys of the accounts. */
  readonly accounts: KeyObject[] = []
  /** The first path segment of each POST request, such as `finalize`. */
  readonly requests: string[] = []
  /** Runs before each POST request, and may delay or replace its response. `payload` is JSON, or empty. */
  intercept: (
    resource: string,
    payload: string,
  ) => Promise<StubProblem | void> | StubProblem | void = () => {}
  /** Decides a challenge. */
  validate: (order: StubOrder, type: string) => boolean = () => true
  /** The status of an order whose challenge has failed. step-ca leaves it pending. */
  failedStatus: 'invalid' | 'pending' = 'invalid'
  /** The ids for which the renewal information was requested. */
  readonly polledIds: string[] = []
  /** The renewal window of every certificate. Without it, the response is malformed. */
  suggestedWindow: { start: Date; end: Date } | undefined
  readonly #tls = selfSigned(['localhost'])
  readonly #nowMs: () => number
  readonly #server = createServer(this.#tls, (req, res) => {
    const respond = async () => this.#respond(req.url ?? '', await text(req), res)
    respond().catch(() => res.destroy())
  })

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  async listen(): Promise<{ Directory: string; CaPem: string }> {
    await once(this.#server.listen(0, 'localhost'), 'listening')
    return { Directory: `${this.#origin}/directory`, CaPem: this.#tls.cert }
  }

  count(resource: string): number {
    return this.requests.filter((one) => one === resource).length
  }

  [Symbol.asyncDispose](): Promise<void> {
    const closed = this.#server[Symbol.asyncDispose]()
    this.#server.closeAllConnections()
    return closed
  }

  get #origin(): string {
    return `https://localhost:${(this.#server.address() as AddressInfo).port}`
  }

  async #respond(path: string, body: string, res: ServerResponse): Promise<void> {
    const [, resource = '', index = '', type = ''] = path.split('/')
    const origin = this.#origin
    const send = (status: number, json: object, headers = {}): void =>
      void res.writeHead(status, headers).end(JSON.stringify(json))
    res.setHeader('replay-nonce', randomBytes(8).toString('hex'))
    if (resource === 'renewalInfo') {
      this.polledIds.push(index)
      return send(200, { suggestedWindow: this.suggestedWindow }, { 'retry-after': '60' })
    }
    if (body === '') {
      const resources = ['newNonce', 'newAccount', 'newOrder', 'renewalInfo']
      const urls = Object.fromEntries(resources.map((name) => [name, `${origin}/${name}`]))
      return send(200, { ...urls, meta: { profiles } })
    }
    this.requests.push(resource)
    const jws = JSON.parse(body) as Jws
    const payloadText = Buffer.from(jws.payload, 'base64url').toString()
    const problem = await this.intercept(resource, payloadText)
    if (problem) {
      const headers = problem.retryAfter === undefined ? {} : { 'retry-after': problem.retryAfter }
      return send(problem.status, { type: problemPrefix + problem.type, detail: 'stub' }, headers)
    }
    const account = this.#authenticate(jws)
    if (account === null) return send(400, { type: `${problemPrefix}badSignatureAlgorithm` })
    const payload = JSON.parse(payloadText || '{}') as {
      identifiers?: { value: string }[]
      contact?: string[]
      csr?: string
      replaces?: string
      profile?: string
    }
    if (resource === 'newAccount') {
      // As Let's Encrypt does.
      if (/@example\.(?:com|net|org)$/.test(String(payload.contact))) {
        return send(400, { type: `${problemPrefix}invalidContact`, detail: 'stub' })
      }
      return send(201, {}, { location: `${origin}/account/${account}` })
    }
    if (resource === 'newOrder') {
      if (!Object.hasOwn(profiles, payload.profile ?? 'classic')) {
        return send(400, { type: `${problemPrefix}invalidProfile`, detail: 'stub' })
      }
      const name = payload.identifiers?.[0]?.value ?? ''
      const at = this.orders.push({
        name,
        replaces: payload.replaces,
        profile: payload.profile,
        account,
        token: randomBytes(16).toString('hex'),
        status: 'pending',
      })
      return send(201, this.#render(at - 1), { location: `${origin}/order/${at - 1}` })
    }
    const order = this.orders[Number(index)]
    if (order === undefined) return send(404, { type: `${problemPrefix}malformed` })
    if (order.account !== account) return send(403, { type: `${problemPrefix}unauthorized` })
    if (resource === 'authorization') return send(200, this.#renderAuthorization(order, index))
    if (resource === 'certificate') return void res.end(order.certificate)
    if (resource === 'challenge') {
      order.hasFailed = !this.validate(order, type)
      order.status = order.hasFailed ? this.failedStatus : 'ready'
    }
    if (resource === 'finalize') {
      if (order.status !== 'ready') return send(403, { type: `${problemPrefix}orderNotReady` })
      order.status = 'processing'
      order.certificate = this.#issue(order.name, payload.csr ?? '')
    }
    send(200, this.#render(Number(index)))
    if (resource === 'order' && order.status === 'processing') order.status = 'valid'
  }

  /** Returns the index of the account that has signed a request, or null if the signature is wrong. */
  #authenticate(jws: Jws): number | null {
    const header = Buffer.from(jws.protected, 'base64url').toString()
    const { alg, jwk, kid } = JSON.parse(header) as { alg: string; jwk?: object; kid?: string }
    const key = jwk
      ? createPublicKey({ key: jwk, format: 'jwk' })
      : this.accounts[Number(kid?.split('/').at(-1))]
    if (key === undefined) return null

    const signed = Buffer.from(`${jws.protected}.${jws.payload}`)
    const signature = Buffer.from(jws.signature, 'base64url')
    const hash = alg.replace('ES', 'sha')
    if (!verify(hash, signed, { key, dsaEncoding: 'ieee-p1363' }, signature)) return null
    const known = this.accounts.findIndex((each) => each.equals(key))
    return known >= 0 ? known : this.accounts.push(key) - 1
  }

  #render(index: number): object {
    const url = (resource: string): string => `${this.#origin}/${resource}/${index}`
    const status = this.orders[index]?.status
    const certificate = status === 'valid' ? { certificate: url('certificate') } : {}
    return {
      status,
      finalize: url('finalize'),
      authorizations: [url('authorization')],
      ...certificate,
    }
  }

  #renderAuthorization({ status, token, hasFailed }: StubOrder, index: string): object {
    const error = { type: `${problemPrefix}unauthorized`, detail: 'wrong\nresponse' }
    const challenges = ['dns-persist-01', 'tls-alpn-01', 'dns-01', 'http-01'].map((type, at) => ({
      type,
      url: `${this.#origin}/challenge/${index}/${type}`,
      status,
      ...(at > 0 && { token }),
      ...(hasFailed && { error }),
    }))
    return { status, challenges: this.requests.length % 2 ? challenges : challenges.toReversed() }
  }

  #issue(name: string, csr: string): string {
    const [request] = der.fromBytes(Buffer.from(csr, 'base64url')).value as der.Der[]
    const publicKey = (request?.value as der.Der[] | undefined)?.[2] as der.Der
    const signer = createPrivateKey(this.#tls.key)
    const names = der.toBytes(der.sequence(der.taggedBytes(2, Buffer.from(name))))
    const altNames = der.sequence(
      der.oid(der.oids.subjectAltName),
      der.boolean(true),
      der.octets(names),
    )
    const keyId = der.sequence(der.taggedBytes(0, Buffer.from('key')))
    const issuer = der.nonCriticalExtension(der.oids.authorityKeyIdentifier, keyId)
    const body = der.sequence(
      der.tagged(0, der.integer(Uint8Array.of(2))),
      der.integer(Uint8Array.of(0, 0x80, this.orders.length)),
      signatureAlgorithmOf(signer),
      der.sequence(der.set(der.sequence(der.oid(der.oids.commonName), der.utf8('Stub CA')))),
      der.sequence(der.time(this.#nowMs()), der.time(this.#nowMs() + 90 * dayMs)),
      der.sequence(),
      publicKey,
      der.tagged(3, der.sequence(altNames, issuer)),
    )
    return certificatePem(signDer(signer, body))
  }
}
