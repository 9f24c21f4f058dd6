import { Agent, request } from 'node:http'

/** The result of an HTTP call. After `lost`, the request may or may not have been processed. */
type Reply =
  | { readonly kind: 'response'; readonly status: number; readonly body: unknown }
  | { readonly kind: 'not-sent' }
  | { readonly kind: 'lost' }

/** A register's service id, version and value. */
export interface RegisterState {
  readonly id: string
  readonly version: number
  readonly value: string
}

/** The result of a read. */
export type ReadOutcome =
  | { readonly kind: 'found'; readonly state: RegisterState }
  | { readonly kind: 'absent' }
  /** The read failed, and is left out of the history. */
  | { readonly kind: 'unavailable' }

/** The result of a create or swap. */
export type WriteOutcome =
  | { readonly kind: 'written' }
  | { readonly kind: 'refused' }
  /** It was certainly not written, because the daemon was down or had no leader. */
  | { readonly kind: 'unavailable' }
  | { readonly kind: 'unknown' }

const timeoutMs = 8000
const valueLabel = 'value'
const notSentCodes = new Set(['ECONNREFUSED', 'ENOENT'])
/** The error codes that guarantee that nothing was written. */
const notWrittenCodes = new Set(['raft/no-leader', 'raft/stopped', 'raft/overloaded'])

/**
 * Uses a service without replicas as a register, through one daemon's unix socket. A label holds
 * the value, and the version of an update makes it a compare-and-set.
 */
export class RegisterClient {
  readonly #socketPath: string
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 256 })

  constructor(socketPath: string) {
    this.#socketPath = socketPath
  }

  close(): void {
    this.#agent.destroy()
  }

  async read(reference: string): Promise<ReadOutcome> {
    const reply = await this.#call('GET', `/services/${reference}`)
    if (reply.kind !== 'response' || reply.status === 503) return { kind: 'unavailable' }
    if (reply.status === 404) return { kind: 'absent' }
    if (reply.status !== 200) throw unexpected('read', reply)
    const { ID, Version, Spec } = reply.body as ServiceBody
    const value = Spec.Labels[valueLabel] ?? ''
    return { kind: 'found', state: { id: ID, version: Version.Index, value } }
  }

  async create(name: string, value: string): Promise<WriteOutcome> {
    const reply = await this.#call('POST', '/services/create', specOf(name, value))
    return this.#toWriteOutcome('create', reply, (status) => status === 409)
  }

  async swap(name: string, state: RegisterState, value: string): Promise<WriteOutcome> {
    const path = `/services/${state.id}/update?version=${state.version}`
    const reply = await this.#call('POST', path, specOf(name, value))
    // Registers are never removed, so `not-found` is recorded for the checker to flag.
    const refusals = ['api/out-of-sequence', 'api/not-found']
    return this.#toWriteOutcome('swap', reply, (_, code) => refusals.includes(code))
  }

  /** Whether the daemon reports itself as an active member. */
  async isActive(): Promise<boolean> {
    const reply = await this.#call('GET', '/info')
    if (reply.kind !== 'response' || reply.status !== 200) return false
    return (reply.body as InfoBody).Swarm.LocalNodeState === 'active'
  }

  #toWriteOutcome(
    operation: string,
    reply: Reply,
    isRefusal: (status: number, code: string) => boolean,
  ): WriteOutcome {
    if (reply.kind === 'not-sent') return { kind: 'unavailable' }
    if (reply.kind === 'lost') return { kind: 'unknown' }
    const { status, body } = reply
    if (status === 200 || status === 201) return { kind: 'written' }
    const { code } = body as { readonly code: string }
    if (isRefusal(status, code)) return { kind: 'refused' }
    if (status !== 503) throw unexpected(operation, reply)
    return { kind: notWrittenCodes.has(code) ? 'unavailable' : 'unknown' }
  }

  #call(method: string, path: string, body?: unknown): Promise<Reply> {
    const { promise, resolve } = Promise.withResolvers<Reply>()
    const text = body === undefined ? '' : JSON.stringify(body)
    const headers = { 'content-type': 'application/json', 'content-length': text.length }
    const outgoing = request({
      socketPath: this.#socketPath,
      agent: this.#agent,
      timeout: timeoutMs,
      method,
      path,
      ...(body === undefined ? {} : { headers }),
    })
    outgoing.once('response', (response) => {
      const chunks: Buffer[] = []
      response.on('data', (chunk: Buffer) => chunks.push(chunk))
      response.once('error', () => resolve({ kind: 'lost' }))
      response.once('end', () => {
        if (!response.complete) return resolve({ kind: 'lost' })
        const parsed: unknown = JSON.parse(Buffer.concat(chunks).toString('utf8'))
        resolve({ kind: 'response', status: response.statusCode ?? 0, body: parsed })
      })
    })
    outgoing.once('timeout', () => outgoing.destroy(new Error(`no response in ${timeoutMs} ms`)))
    outgoing.once('error', (error: NodeJS.ErrnoException) => {
      resolve({ kind: notSentCodes.has(error.code ?? '') ? 'not-sent' : 'lost' })
    })
    outgoing.end(text)
    return promise
  }
}

interface ServiceBody {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly Spec: { readonly Labels: Readonly<Record<string, string>> }
}

interface InfoBody {
  readonly Swarm: { readonly LocalNodeState: string }
}

const specOf = (name: string, value: string): unknown => ({
  Name: name,
  Labels: { [valueLabel]: value },
  TaskTemplate: { ContainerSpec: { Image: 'meshd/whoami' } },
  Mode: { Replicated: { Replicas: 0 } },
})

const unexpected = (operation: string, reply: Reply): Error =>
  new Error(`${operation} got an unexpected response: ${JSON.stringify(reply)}`)
