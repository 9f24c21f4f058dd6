// The readiness check of a task's TCP port: a connection, with or without a request in it.
import { get } from 'node:http'
import { connect, type Socket } from 'node:net'
import { hostname } from 'node:os'
import { afterRunning } from '#mesh/base/clock.ts'
import { parseHostPort } from '#mesh/base/host-port.ts'
import type { ProbeRequest } from '#model/docker.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { ProbeResponse } from '../task/probe-response.ts'

const connectTimeoutMs = 1000

/** Resolves with whether a TCP connection to `host:port` is accepted within one second. */
export async function probe(address: string, localAddress?: string): Promise<boolean> {
  const socket = await connectTo(address, localAddress)
  socket?.destroy()
  return socket !== null
}

/** Sends one `GET` to `host:port`, and waits for the head of the response until `signal` aborts. */
export async function probeWithRequest(
  address: string,
  { Host, Path }: ProbeRequest,
  signal: AbortSignal,
  localAddress?: string,
): Promise<ProbeResponse> {
  const socket = await connectTo(address, localAddress)
  if (socket === null) return 'refused'

  const { promise, resolve } = Promise.withResolvers<ProbeResponse>()
  const headers = fieldsOf(Host, socket.localAddress ?? '')
  // The lenient parser finds the status of a response with a malformed field, too.
  get({ createConnection: () => socket, path: Path, headers, signal, insecureHTTPParser: true })
    .on('response', ({ statusCode }) => resolve(statusCode ?? 'other-protocol'))
    .on('error', ({ code }: NodeJS.ErrnoException) => {
      const isParseError = code?.startsWith('HPE_') === true
      resolve(isParseError ? 'other-protocol' : 'no-response')
    })
    .on('close', () => resolve('no-response'))
  return promise.finally(() => socket.destroy())
}

/**
 * Returns the fields that the edge sends for a visitor over HTTPS. Without them, many applications
 * redirect or refuse a request before they run any of their own code.
 */
const fieldsOf = (host: string, client: string): Record<string, string> => ({
  Host: host,
  'User-Agent': 'meshd-probe',
  Accept: '*/*',
  'X-Forwarded-For': client,
  'X-Forwarded-Host': host,
  'X-Forwarded-Port': '443',
  'X-Forwarded-Proto': 'https',
  'X-Forwarded-Server': encodeURIComponent(hostname()),
  'X-Real-Ip': client,
})

function connectTo(address: string, localAddress?: string): Promise<Socket | null> {
  const target = parseHostPort(address)
  if (target === null) return Promise.resolve(null)
  return new Promise((resolve) => {
    const socket = connect({ ...target, localAddress })
    const cancelTimeout = afterRunning(systemClock, connectTimeoutMs, () => finish(false))
    const finish = (isAccepted: boolean): void => {
      cancelTimeout()
      if (!isAccepted) socket.destroy()
      resolve(isAccepted ? socket : null)
    }
    socket.once('connect', () => finish(true))
    socket.once('error', () => finish(false))
  })
}
