// The kinds of work in the traffic benchmark.
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import type { ClientHttp2Session } from 'node:http2'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import type { TLSSocket } from 'node:tls'
import { sleep } from '#test/support/daemon.ts'
import { quantile } from '../result.ts'
import { cpuCostOf, type CpuCost } from './cpu-cost.ts'
import type { TrafficRequest } from './responses.ts'
import { fileBytes } from './site.ts'
import { hybridKeyShare, smallRequest, type TrafficClient } from './traffic-client.ts'
import { httpsPort } from './traffic-proxies.ts'

/** The result of one round for one proxy. */
export interface TrafficSample extends Partial<CpuCost> {
  /** In the unit of the workload. */
  readonly value: number
  /** The mean size of a response's body. */
  readonly bodyBytes?: number
}

export interface TrafficWorkload {
  readonly unit: string
  /** Unmeasured rounds come first. */
  readonly needsWarmUp?: true
  /** The load is so light that both proxies get it at the same time. */
  readonly isConcurrent?: true
  /** Fewer rounds suffice, because each is long and has many samples. */
  readonly maxRounds?: number
  /** Runs once, before all rounds. */
  prepare?(client: TrafficClient): Promise<unknown>
  /** Runs for both proxies before each round. */
  reset?(client: TrafficClient): Promise<void>
  measure(client: TrafficClient): Promise<TrafficSample>
}

const megabyte = 1_000_000
/** The number of clients that open connections at the same time. */
const parallelClients = 8

const times = <T>(length: number, start: () => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length }, start))

/** Requests at full speed. `flags` give h2load the protocol, connections and streams. */
export function requests(request: TrafficRequest, count: number, flags: string): TrafficWorkload {
  const isBulk = request.file === 'big'
  return {
    unit: isBulk ? 'µs per MB' : 'µs per request',
    needsWarmUp: true,
    async measure(client) {
      const sent = client.scaled(count)
      const units = isBulk ? (sent * fileBytes.big) / megabyte : sent
      let bodyBytes = 0
      const cost = await cpuCostOf(client.proxy.dataPlanePids(), units, async () => {
        bodyBytes = await client.load(request, sent, flags)
      })
      return { ...cost, bodyBytes }
    },
    prepare: (client) => client.verify(request),
  }
}

/** Visits on new connections. A visit loads the page, and then nine images in parallel. */
export const visits = (page: TrafficRequest, image: TrafficRequest): TrafficWorkload => ({
  unit: 'µs per visit',
  needsWarmUp: true,
  prepare: (client) => client.verify(page),
  measure(client) {
    const browse = async (session: ClientHttp2Session): Promise<void> => {
      await client.fetch(session, page)
      await times(9, () => client.fetch(session, image))
    }
    const visit = (): Promise<void> => client.withSession(page.site, browse, hybridKeyShare)
    return costOfTurns(
      client,
      100,
      Array.from({ length: parallelClients }, () => visit),
    )
  },
})

/** Connections of one request each. */
export const handshakes = (kind: 'full' | 'resumed'): TrafficWorkload => ({
  unit: 'µs per connection',
  needsWarmUp: true,
  async measure(client) {
    const connectors = await times(parallelClients, async () => {
      let session: Buffer | undefined
      const connectOnce = async (): Promise<boolean> => {
        const socket = client.dial('www', { ...hybridKeyShare, session })
        if (kind === 'resumed') socket.on('session', (ticket) => (session = ticket))
        await client.getSmall(socket)
        const isResumed = socket.isSessionReused()
        await once(socket.end(), 'close')
        return isResumed
      }
      // The first connection gets a ticket, and is not measured.
      await connectOnce()
      return async () => assert.equal((await connectOnce()) ? 'resumed' : 'full', kind)
    })
    return costOfTurns(client, 240, connectors)
  },
})

/** Repeats the actions in parallel until `count` have run, and returns the cost of an action. */
function costOfTurns(
  client: TrafficClient,
  count: number,
  actions: readonly (() => Promise<void>)[],
): Promise<CpuCost> {
  const total = client.scaled(count)
  let started = 0
  const repeat = async (action: () => Promise<void>): Promise<void> => {
    while (started++ < total) await action()
  }
  return cpuCostOf(client.proxy.dataPlanePids(), total, () => Promise.all(actions.map(repeat)))
}

/** Sends `usualCount` small requests, 50 a second, and returns the cost of a request. */
const sendLightLoad = (client: TrafficClient, usualCount: number): Promise<CpuCost> =>
  withConnections(client, 4, (sockets) => {
    const count = client.scaled(usualCount)
    const work = (): Promise<unknown> => sendPaced(client, sockets, 50, (sent) => sent < count)
    return cpuCostOf(client.proxy.dataPlanePids(), count, work)
  })

/** Restarts a proxy, so that it has nothing left of earlier work. */
export async function restartProxy(client: TrafficClient): Promise<void> {
  await client.proxy.restart()
  await client.waitForSite('www')
  await sleep(2000)
}

export const coldLightLoad: TrafficWorkload = {
  unit: 'µs per request',
  isConcurrent: true,
  reset: restartProxy,
  measure: (client) => sendLightLoad(client, 200),
}

/**
 * A light load after a warm-up at the same rate. A burst would train the code for full load, and could
 * start a second worker, which is cold. A round lasts 8 s.
 */
export const warmLightLoad: TrafficWorkload = {
  unit: 'µs per request',
  isConcurrent: true,
  prepare: (client) => restartProxy(client).then(() => sendLightLoad(client, 5000)),
  measure: (client) => sendLightLoad(client, 400),
}

const warmUpSmallRequests = (client: TrafficClient): Promise<unknown> =>
  client.load(smallRequest, client.scaled(20_000), '--h1 -c4')

/**
 * The worst request at a light load after a burst. The ingress collects its heap in that time, because
 * it looks for a quiet period every 10 s after its start.
 */
export const stall: TrafficWorkload = {
  unit: 'ms',
  maxRounds: 1,
  async reset(client) {
    await restartProxy(client)
    await warmUpSmallRequests(client)
  },
  measure: (client) =>
    withConnections(client, parallelClients, async (sockets) => {
      const count = client.scaled(2600)
      const latenciesMs = await sendPaced(client, sockets, 50, (sent) => sent < count)
      return { value: Math.max(...latenciesMs) }
    }),
}

/** 1,000 small requests a second, for as long as other clients need for their `heavy` requests. */
export const beside = (heavy: TrafficRequest, count: number, flags: string): TrafficWorkload => ({
  unit: 'ms at p99',
  needsWarmUp: true,
  prepare: (client) => client.verify(heavy).then(() => warmUpSmallRequests(client)),
  measure: (client) =>
    withConnections(client, parallelClients, async (sockets) => {
      let isBusy = true
      const [latenciesMs] = await Promise.all([
        sendPaced(client, sockets, 1000, () => isBusy),
        client.load(heavy, client.scaled(count), flags).finally(() => (isBusy = false)),
      ])
      return { value: quantile(latenciesMs, 0.99) }
    }),
})

/** Runs `use` on HTTP/1.1 connections that have each served one request. */
export async function withConnections<T>(
  client: TrafficClient,
  length: number,
  use: (sockets: readonly TLSSocket[]) => Promise<T>,
): Promise<T> {
  const sockets = Array.from({ length }, () => client.dial('www'))
  try {
    await Promise.all(sockets.map((socket) => client.getSmall(socket)))
    return await use(sockets)
  } finally {
    for (const socket of sockets) socket.destroy()
  }
}

/**
 * Sends small requests at a fixed rate, and returns their latencies in milliseconds. The wait for a
 * busy connection counts, so that a stall shows in every request that it delays.
 */
async function sendPaced(
  client: TrafficClient,
  sockets: readonly TLSSocket[],
  perSecond: number,
  goesOn: (sent: number) => boolean,
): Promise<number[]> {
  const queues = sockets.map((socket) => ({ socket, last: Promise.resolve() }))
  const latenciesMs: number[] = []
  const startedMs = performance.now()
  for (let sent = 0; goesOn(sent); sent++) {
    const waitMs = startedMs + (sent * 1000) / perSecond - performance.now()
    if (waitMs > 0) await sleep(waitMs)

    const queue = queues[sent % queues.length] ?? assert.fail('no connections')
    const dueMs = performance.now()
    queue.last = queue.last.then(async () => {
      await client.getSmall(queue.socket)
      latenciesMs.push(performance.now() - dueMs)
    })
    // A failure is reported after the loop.
    queue.last.catch(() => {})
  }
  await Promise.all(queues.map(({ last }) => last))
  return latenciesMs
}

/** An upload through a relay that delays the bytes, so that only HTTP/2's windows limit the rate. */
export const distantUpload = (roundTripMs: number): TrafficWorkload => ({
  unit: 'ms per MB',
  async measure(client) {
    await using relay = createServer((near) => {
      const far = connect(httpsPort, client.proxy.host)
      forwardDelayed(near, far, roundTripMs / 2)
      forwardDelayed(far, near, roundTripMs / 2)
    })
    await once(relay.listen(0, client.proxy.host), 'listening')

    const { port } = relay.address() as AddressInfo
    const chunk = client.content.files.big.subarray(0, megabyte / 4)
    const upload = (session: ClientHttp2Session): Promise<number> =>
      uploadFor(session, chunk, client.scaled(2000))
    return { value: await client.withSession('upload', upload, { port }) }
  },
})

function forwardDelayed(from: Socket, to: Socket, delayMs: number): void {
  from.setNoDelay()
  from.on('data', (chunk) => setTimeout(() => to.write(chunk), delayMs))
  from.on('close', () => to.destroy())
  from.on('error', () => {})
}

/** Sends `chunk` repeatedly in one request, and returns the milliseconds for a megabyte. */
async function uploadFor(
  session: ClientHttp2Session,
  chunk: Buffer,
  durationMs: number,
): Promise<number> {
  await once(session, 'remoteSettings')
  const stream = session.request({ ':method': 'POST' })
  const startedMs = performance.now()
  let sentBytes = 0
  do {
    await new Promise((resolve) => stream.write(chunk, resolve))
    sentBytes += chunk.length
  } while (performance.now() - startedMs < durationMs)

  assert.equal(await text(stream.end()), String(sentBytes), 'the upload lost bytes')
  return (performance.now() - startedMs) / (sentBytes / megabyte)
}

/** Work that follows a change of routes counts for this long after the new route has answered. */
const afterChangeMs = 300

/** A change of one route among many. */
export function routeChanges(method: 'routeByFile' | 'routeByLabel'): TrafficWorkload {
  const change = async (client: TrafficClient, by = method): Promise<void> => {
    const site = randomUUID()
    assert.ok(client.proxy[by] !== undefined, 'this proxy has fixed routes')
    await client.proxy[by](site)
    await client.waitForSite(site)
    await sleep(afterChangeMs)
  }
  return {
    unit: 'µs per change',
    prepare: (client) => change(client, 'routeByFile'),
    measure(client) {
      const pids = [...client.proxy.dataPlanePids(), ...client.proxy.controlPlanePids()]
      return cpuCostOf(pids, 1, () => change(client))
    },
  }
}
