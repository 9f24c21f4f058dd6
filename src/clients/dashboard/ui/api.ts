// Requests to the API, through the proxy of `meshctl dashboard`.
import { signal } from '@preact/signals'
import type { ResponseOf } from '#model/responses/endpoints/endpoints.ts'
import type { EdgeSummary, SignInResult } from '#model/responses/extensions.ts'
import type { ErrorResponse } from '#model/responses/system.ts'
import { formatQuery, toRequest, type CallArguments } from '../../api-client/endpoint-call.ts'
import type { DashboardIdentity, ProxiedRead } from '../server/api-proxy.ts'
import type { ActionName, ActionResult } from '../server/service-actions.ts'

const sessionKey = 'meshd.session'
const requestTimeoutMs = 20_000
/**
 * How long a stream with heartbeats may stay silent before it counts as lost. The watch stream has
 * a heartbeat every 5 s.
 */
const maxSilenceMs = 15_000

/** Whether the proxy rejected the session, so that the user needs a new address. */
export const isSignedOut = signal(false)

/** Exchanges the one-time token for a session. If that fails, an earlier session stays in use. */
export async function redeemToken(Token: string): Promise<void> {
  try {
    const response = await send('/session', AbortSignal.timeout(requestTimeoutMs), { Token })
    const { Session } = (await response.json()) as SignInResult
    localStorage.setItem(sessionKey, Session)
  } catch {
    // The next request shows whether there is a session, and reports a lost connection.
  }
  isSignedOut.value = false
}

/**
 * Sends a request with the session's token: a POST if it has a `body`, or else a GET.
 *
 * @param mayChange - Whether the request can change the cluster.
 * @throws Error with a message for the user, if the request fails or its status is not 2xx.
 */
async function send(
  path: string,
  signal: AbortSignal,
  body?: object,
  mayChange = false,
): Promise<Response> {
  const authorization = `Bearer ${localStorage.getItem(sessionKey) ?? ''}`
  const options =
    body === undefined
      ? { headers: { authorization } }
      : {
          method: 'POST',
          headers: { authorization, 'content-type': 'application/json' },
          body: JSON.stringify(body),
        }
  const response = await fetch(path, { ...options, signal }).catch((cause: unknown) => {
    if (cause instanceof DOMException && cause.name === 'TimeoutError') {
      const outcome = mayChange ? '. The change may still take effect' : ''
      throw new Error(
        `No answer came in time. The cluster or the connection to it is slow${outcome}`,
        { cause },
      )
    }
    throw new Error('meshctl dashboard does not respond. Check that it is still running', { cause })
  })
  if (response.ok) return response
  if (response.status === 401 && path !== '/session') isSignedOut.value = true
  const error = (await response.json().catch(() => ({}))) as Partial<ErrorResponse>
  const message = error.message ?? `The request failed with status ${response.status}`
  throw new Error(error.hint ? `${message}. Try: ${error.hint}` : message)
}

/** Reads a whole response. It has a timeout besides `signal`. */
export async function getText(
  path: string,
  signal: AbortSignal,
  timeoutMs = requestTimeoutMs,
): Promise<string> {
  const bounded = AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)])
  return (await send(`/api${path}`, bounded)).text()
}

/**
 * The response of an endpoint as the browser gets it. The proxy passes on only a part of the edge's
 * settings, and adds the context to the user.
 */
export type ProxiedResponse<Name extends ProxiedRead> = Name extends 'GET /mesh/edge'
  ? EdgeSummary
  : Name extends 'GET /mesh/whoami'
    ? DashboardIdentity
    : ResponseOf<Name>

/** Reads an endpoint that the proxy offers. The arguments after `limits` are those of `MeshClient.call`. */
export async function call<Name extends ProxiedRead>(
  limits: { readonly signal: AbortSignal; readonly timeoutMs?: number },
  name: Name,
  ...rest: CallArguments<Name>
): Promise<ProxiedResponse<Name>> {
  const { path, query } = toRequest(name, rest)
  return JSON.parse(await getText(path + formatQuery(query), limits.signal, limits.timeoutMs))
}

/** Asks for an action on the service with this id, or with `isPlanning` only for its plan. */
export async function postAction(
  id: string,
  name: ActionName,
  body: object,
  isPlanning: boolean,
): Promise<ActionResult> {
  const limit = AbortSignal.timeout(requestTimeoutMs)
  const response = await send(`/api/services/${id}/${name}`, limit, body, !isPlanning)
  return (await response.json()) as ActionResult
}

/** The callbacks of `readStream`. */
interface StreamReader {
  /** Whether silence means that the connection is lost. */
  readonly hasHeartbeat: boolean
  readonly onOpen?: () => void
  readonly onChunk: (chunk: Uint8Array) => void
}

/**
 * Reads a stream until it ends. `server/websocket-stream.ts` describes its messages.
 *
 * @throws Error with a message for the user, if the stream fails or `signal` aborts.
 */
export async function readStream(
  path: string,
  signal: AbortSignal,
  { hasHeartbeat, onOpen, onChunk }: StreamReader,
): Promise<void> {
  signal.throwIfAborted()
  const { promise: ended, resolve, reject } = Promise.withResolvers<void>()
  const fail = (message: string): void => reject(new Error(message))
  const abort = (): void => reject(signal.reason)

  let timer: ReturnType<typeof setTimeout> | undefined
  const expectData = (): void => {
    clearTimeout(timer)
    if (!hasHeartbeat) return
    timer = setTimeout(() => fail('The cluster has stopped sending'), maxSilenceMs)
  }

  const onMessage = ({ data }: MessageEvent<ArrayBuffer | string>): void => {
    expectData()
    try {
      if (typeof data === 'string') fail(data)
      else if (data.byteLength === 0) onOpen?.()
      else onChunk(new Uint8Array(data))
    } catch (error) {
      reject(error)
    }
  }

  const socket = new WebSocket(
    `ws://${location.host}/api${path}`,
    localStorage.getItem(sessionKey) ?? [],
  )
  socket.binaryType = 'arraybuffer'
  socket.addEventListener('message', onMessage)
  socket.addEventListener('close', ({ wasClean }) =>
    wasClean ? resolve() : fail('The connection was lost'),
  )
  signal.addEventListener('abort', abort)
  expectData()

  try {
    await ended
  } finally {
    clearTimeout(timer)
    signal.removeEventListener('abort', abort)
    socket.close()
  }
}
