import { Agent, request as httpRequest, type ClientRequest } from 'node:http'
import { Agent as HttpsAgent, request as httpsRequest } from 'node:https'
import type { Clock } from '#mesh/base/clock.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { socketLookup } from '#platform/runtime/name-lookup.ts'
import { listsConnectionAuth, type ClientAffinity } from '../http/message/client-affinity.ts'
import type { TextFields } from '../http/message/message.ts'

/** A GET without a body that the proxy sends on its own behalf. */
export interface Subrequest {
  readonly url: URL
  /** Without Host, and without fields that describe the framing or the connection. */
  readonly fields: TextFields
  /** That of the client whose fields it has. */
  readonly affinity: ClientAffinity
  /** Aborts it. The result then rejects. */
  readonly signal: AbortSignal
}

/** The complete response to a `Subrequest`. Text has one character for each byte. */
export interface SubrequestResponse {
  readonly status: number
  readonly fields: TextFields
  readonly body: string
}

/** A larger response fails the subrequest. */
export const maxSubrequestBodyBytes = 1024 * 1024
/** The same for its head, in which single sign-on sends tokens and cookies. */
export const maxSubrequestHeadBytes = 1024 * 1024

/** Sends a subrequest. The result rejects if no response arrives. */
export type SubrequestSender = (subrequest: Subrequest) => Promise<SubrequestResponse>

/** As in Traefik. */
const timeoutMs = 30_000

/**
 * Sends a subrequest with a timeout, unless it is cancelled before the current call stack ends.
 *
 * @param purpose - Begins the message of the error with which `response` rejects.
 */
export function startSubrequest(
  send: SubrequestSender,
  { url, fields, affinity, purpose }: Omit<Subrequest, 'signal'> & { readonly purpose: string },
  clock: Clock,
): { readonly response: Promise<SubrequestResponse>; readonly cancel: () => void } {
  const abort = new AbortController()
  const { signal } = abort
  const cancelTimeout = clock.after(timeoutMs, () =>
    abort.abort(new Error(`no response within ${timeoutMs} ms`)),
  )
  // The caller may be inside a codec, whose scratch buffers the subrequest would overwrite.
  const response = Promise.resolve()
    .then(() => {
      signal.throwIfAborted()
      return send({ url, fields, affinity, signal })
    })
    .finally(cancelTimeout)
    .catch((error: unknown) => {
      throw new Error(`${purpose} failed: ${errorMessage(signal.aborted ? signal.reason : error)}`)
    })
  return { response, cancel: () => abort.abort() }
}

const agentOptions = {
  keepAlive: true,
  maxSockets: 256,
  maxFreeSockets: 16,
  timeout: 30_000,
  lookup: socketLookup,
}

/** Connection pools for both schemes. */
class Agents {
  readonly http = new Agent(agentOptions)
  readonly https = new HttpsAgent(agentOptions)

  destroy(): void {
    this.http.destroy()
    this.https.destroy()
  }
}

/** Sends subrequests to servers outside the cluster. Redirects are not followed. */
export class AuthClient {
  readonly #shared = new Agents()
  /** Those of the clients that use connection-based authentication. */
  readonly #private = new Map<ClientAffinity, Agents>()

  send(subrequest: Subrequest, skipsVerification: boolean): Promise<SubrequestResponse> {
    return new Promise((resolve, reject) => {
      const outgoing = this.#open(subrequest, skipsVerification)
      let hasResponse = false
      outgoing.on('error', (error: NodeJS.ErrnoException) => {
        // The server had closed an idle connection. Each such attempt uses up one of those.
        const isStale = outgoing.reusedSocket && !hasResponse && error.code === 'ECONNRESET'
        if (isStale) resolve(this.send(subrequest, skipsVerification))
        else reject(error)
      })
      outgoing.on('response', (response) => {
        hasResponse = true
        const { statusCode: status = 0, rawHeaders } = response
        const fields = rawHeaders.flatMap((name, at): TextFields => {
          return at % 2 === 0 ? [[name, rawHeaders[at + 1] ?? '']] : []
        })
        this.#noteConnectionAuth(subrequest.affinity, fields)
        let body = ''
        response.setEncoding('latin1').on('data', (text: string) => {
          body += text
          if (body.length > maxSubrequestBodyBytes) {
            response.destroy(new Error('the response is too large'))
          }
        })
        response.on('error', reject).on('end', () => resolve({ status, fields, body }))
      })
      outgoing.on('close', () => {
        if (!hasResponse) reject(new Error('the connection closed without a response'))
      })
      outgoing.end()
    })
  }

  stop(): void {
    this.#shared.destroy()
  }

  /** Gives the client private connections, if the fields ask for that. They end with the client's. */
  #noteConnectionAuth(affinity: ClientAffinity, fields: TextFields): void {
    if (affinity.isClosed || this.#private.has(affinity) || !listsConnectionAuth(fields)) return
    const agents = new Agents()
    this.#private.set(affinity, agents)
    affinity.onClosed(() => {
      this.#private.delete(affinity)
      agents.destroy()
    })
  }

  #open({ url, fields, affinity, signal }: Subrequest, skipsVerification: boolean): ClientRequest {
    if (affinity.isClosed) throw new Error('the client has left')
    this.#noteConnectionAuth(affinity, fields)
    const agents = this.#private.get(affinity) ?? this.#shared
    const options = {
      signal,
      headers: ['Host', url.host, ...fields.flat()],
      maxHeaderSize: maxSubrequestHeadBytes,
    }
    if (url.protocol === 'http:') return httpRequest(url, { ...options, agent: agents.http })
    const rejectUnauthorized = !skipsVerification
    return httpsRequest(url, { ...options, agent: agents.https, rejectUnauthorized })
  }
}
