import { connect, isIP, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import type { Clock } from '#mesh/base/clock.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { ForwardAuthMiddleware } from '#model/edge/middleware.ts'
import { remoteSocketLookup, socketLookup } from '#platform/runtime/name-lookup.ts'
import { listsConnectionAuth, type ClientAffinity } from '../http/message/client-affinity.ts'
import type { TextFields } from '../http/message/message.ts'
import { SocketPool, type ServerResponse, type SocketSender } from '../upstream/server-sockets.ts'

/** A GET without a body that the proxy sends on its own behalf. */
export interface Subrequest {
  readonly url: URL
  /**
   * The header fields, without Host and without fields that describe the framing or the connection.
   */
  readonly fields: TextFields
  /** Identifies the connection of the client on whose behalf it is sent. */
  readonly affinity: ClientAffinity
  /** Aborts the subrequest. The result then rejects. */
  readonly signal: AbortSignal
}

/** The complete response to a `Subrequest`. Text has one character for each byte. */
export type SubrequestResponse = Omit<ServerResponse, 'isReusable'>

/** Limit on the body of a subrequest's response. A larger response fails the subrequest. */
export const maxSubrequestBodyBytes = 1024 * 1024
/**
 * Limit on the head of a subrequest's response, in which single sign-on sends tokens and cookies.
 */
export const maxSubrequestHeadBytes = 1024 * 1024

/** Sends a subrequest. The result rejects if no response arrives. */
export type SubrequestSender = (subrequest: Subrequest) => Promise<SubrequestResponse>

/** Longest wait for a subrequest's response, as in Traefik. */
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

type AuthDialOptions = Pick<ForwardAuthMiddleware, 'skipsVerification' | 'avoidsLoopback'>

/** Connection pools, by the server's origin and the options with which it is dialled. */
type Pools = Map<string, SocketPool>

/** Sends subrequests to servers outside the cluster. Redirects are not followed. */
export class AuthClient {
  readonly #send: SocketSender
  readonly #shared: Pools = new Map()
  /** The private pools of each client that uses connection-based authentication. */
  readonly #private = new Map<ClientAffinity, Pools>()

  constructor(send: SocketSender) {
    this.#send = send
  }

  async send(subrequest: Subrequest, dial: AuthDialOptions): Promise<SubrequestResponse> {
    const { url, fields, affinity, signal } = subrequest
    const pool = this.#poolOf(subrequest, dial)
    const socket = await pool.acquire(signal)
    const readBefore = socket.bytesRead
    try {
      const response = await this.#send(socket, {
        method: 'GET',
        target: url.pathname + url.search,
        fields: [['Host', url.host], ...fields],
        maxHeadBytes: maxSubrequestHeadBytes,
        maxBodyBytes: maxSubrequestBodyBytes,
        signal,
      })
      this.#noteConnectionAuth(affinity, response.fields)
      if (response.isReusable) pool.release(socket)
      else socket.destroy()
      return response
    } catch (error) {
      // The server had closed an idle connection. Each such attempt uses up one of those.
      const isStale = readBefore > 0 && socket.bytesRead === readBefore && !signal.aborted
      socket.destroy()
      if (!isStale) throw error
      return this.send(subrequest, dial)
    }
  }

  stop(): void {
    for (const pool of this.#shared.values()) pool.destroy()
  }

  /** Gives the client private connections, if the fields ask for that. They end with the client's. */
  #noteConnectionAuth(affinity: ClientAffinity, fields: TextFields): void {
    if (affinity.isClosed || this.#private.has(affinity) || !listsConnectionAuth(fields)) return
    const pools: Pools = new Map()
    this.#private.set(affinity, pools)
    affinity.onClosed(() => {
      this.#private.delete(affinity)
      for (const pool of pools.values()) pool.destroy()
    })
  }

  #poolOf({ url, fields, affinity }: Subrequest, dial: AuthDialOptions): SocketPool {
    if (affinity.isClosed) throw new Error('the client has left')
    this.#noteConnectionAuth(affinity, fields)
    const pools = this.#private.get(affinity) ?? this.#shared
    const key = `${url.origin} ${dial.skipsVerification} ${dial.avoidsLoopback}`
    const open = (): Socket => connectTo(url, dial)
    return pools.getOrInsertComputed(key, () => new SocketPool(open, () => pools.delete(key)))
  }
}

function connectTo({ protocol, hostname, port }: URL, dial: AuthDialOptions): Socket {
  const host = hostname.replace(/^\[(.*)\]$/, '$1')
  const options = { host, lookup: dial.avoidsLoopback ? remoteSocketLookup : socketLookup }
  if (protocol === 'http:') return connect({ ...options, port: Number(port || 80) })
  const tls = {
    servername: isIP(host) === 0 ? host : '',
    rejectUnauthorized: !dial.skipsVerification,
  }
  return connectTls({ ...options, ...tls, port: Number(port || 443) })
}
