// Probes of overlay networks. Their sockets are opened in the network namespace of a running
// container, so they take the same way as its own traffic, and nothing runs inside it.
import { randomInt } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { readFile } from 'node:fs/promises'
import { BoundSocket, Socket } from 'node:net'
import dnsPacket from 'dns-packet'
import { sleep, withTimeout, type Clock } from '#mesh/base/clock.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { noResponse } from '#mesh/transport/control/reachability.ts'
import type { OverlayObservation } from '#model/diagnosis/observations.ts'
import { overlayProbePort } from '#model/network.ts'
import { inNetworkNamespace } from '#platform/kernel/network-namespace.ts'
import type { NetworkEndpoint, OverlayNetwork } from '#wire/tables/network-table.ts'
import type { ObservedParts } from './node-parts.ts'

/**
 * Timeout of one TCP or DNS probe. It allows for two lost SYNs, which are retransmitted after 1 s
 * and 3 s (RFC 6298).
 */
const timeoutMs = 4000
const dnsResendMs = 1000
/**
 * Timeout for finding a container's process, which for a stand-alone container needs the engine.
 */
const lookupTimeoutMs = 3000
/** The starts of all networks' probes are spread over at most this time. */
const maxSpreadMs = 2000
const networkIntervalMs = 20
/** Most paths that one node probes on all networks together. Each network gets at least one. */
const maxPaths = 256
/**
 * How many containers of each node are probed. It is two, because a container may have a firewall
 * of its own.
 */
const targetsPerNode = 2

/** Probes DNS, the other nodes and a virtual IP on each network that has a container on this node. */
export async function probeOverlays(parts: ObservedParts): Promise<OverlayObservation[]> {
  const networks = (parts.networks()?.networks ?? []).filter((network) =>
    readyEndpoints(network).some(({ node }) => node === parts.node.self),
  )
  const intervalMs = Math.min(networkIntervalMs, maxSpreadMs / networks.length)
  const results = networks.map(async (network, at) => {
    await sleep(parts.clock, at * intervalMs)
    return probeNetwork(parts, network, Math.ceil(maxPaths / networks.length))
  })
  return (await Promise.all(results)).flatMap((result) => result ?? [])
}

const readyEndpoints = ({ endpoints }: OverlayNetwork): NetworkEndpoint[] =>
  endpoints.filter(({ state }) => state === 'ready')

/**
 * Probes DNS, a virtual IP and the containers of up to `maxNodes` nodes, from one local container
 * on `network`. Returns null if the source container has ended. A target that has ended is left
 * out.
 */
async function probeNetwork(
  parts: ObservedParts,
  network: OverlayNetwork,
  maxNodes: number,
): Promise<OverlayObservation | null> {
  const { clock, node } = parts

  // Choose the source. A task of a service that never sleeps is best.
  const ready = readyEndpoints(network)
  const local = ready.filter((endpoint) => endpoint.node === node.self)
  const tasks = local.filter(({ serviceId }) => serviceId !== undefined)
  const sleepers = new Set(network.services.flatMap((it) => (it.sleepsAfterMs ? it.id : [])))
  const source =
    tasks.find(({ serviceId = '' }) => !sleepers.has(serviceId)) ?? tasks[0] ?? local[0]
  if (source === undefined) return null
  const pid = await withTimeout(clock, lookupTimeoutMs, findProcess(parts, source), () => null)
  if (pid === null) return null

  const stillReady = (): ReadonlySet<string> => {
    const current = parts.networks()?.networks.find(({ id }) => id === network.id)
    return new Set((current ? readyEndpoints(current) : []).map(({ id }) => id))
  }
  const skipped = await checkNamespace(pid, source.address)
  if (skipped !== null) {
    // The table learns of a container's end a moment later.
    await sleep(clock, dnsResendMs)
    if (!stillReady().has(source.id)) return null
    return { network: network.name, skipped, dnsError: null, vipError: null, paths: [] }
  }

  // Each node begins with itself and its successors, so that the nodes cover different paths.
  const others = ready.filter((endpoint) => endpoint !== source)
  const byNode = [...Map.groupBy(others, (endpoint) => endpoint.node)].sort(
    ([a], [b]) => Number(a < node.self) - Number(b < node.self) || (a < b ? -1 : 1),
  )
  const paths = byNode.slice(0, maxNodes).map(async ([peer, endpoints]) => {
    const targets = endpoints.slice(0, targetsPerNode)
    const errors = await Promise.all(targets.map(({ address }) => probeTcp(pid, address, clock)))
    return { node: peer, targets, error: errors.includes(null) ? null : (errors[0] ?? null) }
  })

  const service = network.services.find(({ id }) => id === source.serviceId)
  const name = service?.name ?? source.names[0] ?? ''
  // A connection to its virtual IP would keep a service from sleeping.
  const vip = service?.sleepsAfterMs === undefined ? service?.vip : undefined
  const [dnsError, vipError, results] = await Promise.all([
    probeDns(pid, network.gateway, name, clock),
    vip === undefined ? null : probeTcp(pid, vip, clock),
    Promise.all(paths),
  ])

  // A container that has ended meanwhile is no fault of the network.
  const remaining = stillReady()
  if (!remaining.has(source.id)) return null
  const isSettled = ready.every(({ id }) => remaining.has(id))
  return {
    network: network.name,
    skipped: null,
    dnsError,
    vipError: isSettled ? vipError : null,
    paths: results
      .filter(({ targets }) => targets.some(({ id }) => remaining.has(id)))
      .map(({ node, error }) => ({ node, error })),
  }
}

async function findProcess(parts: ObservedParts, { id }: NetworkEndpoint): Promise<number | null> {
  const record = parts.view().observed.tasks.get(parts.node.self)?.get(id)
  if (record !== undefined) return record.pid || null
  const container = await parts.readEngine?.(`/containers/${id}/json`).catch(() => undefined)
  return (container?.['State'] as { readonly Pid?: number } | undefined)?.Pid || null
}

/**
 * Returns why no probe can start from the network namespace of a container's process, or null if it
 * can. In meshd's PID namespace, `pid` may be another process.
 */
async function checkNamespace(pid: number, address: string): Promise<string | null> {
  const addresses = await readFile(`/proc/${pid}/net/fib_trie`, 'latin1').catch(() => '')
  if (!addresses.includes(` ${address}\n`)) return "meshd does not see the container's process"
  try {
    inNetworkNamespace(pid, () => {})
    return null
  } catch {
    return "meshd may not enter the container's network namespace"
  }
}

const describe = (error: unknown): string =>
  (error as NodeJS.ErrnoException).code ?? errorMessage(error)

async function probeTcp(pid: number, address: string, clock: Clock): Promise<string | null> {
  const { promise, resolve } = Promise.withResolvers<string | null>()
  using sockets = new DisposableStack()
  try {
    inNetworkNamespace(pid, () => {
      const socket = new Socket({ handle: new BoundSocket({ host: '0.0.0.0' }) })
      sockets.defer(() => void socket.destroy())
      socket.on('error', (error) => resolve(describe(error)))
      socket.connect(overlayProbePort, address, () => resolve(null))
    })
  } catch (error) {
    return describe(error)
  }
  const error = await withTimeout(clock, timeoutMs, promise, () => noResponse)
  return error === 'ECONNREFUSED' ? null : error
}

/**
 * Resolves `name` from a container's network namespace, at the server that its resolv.conf names.
 * Returns the error, or null on success.
 */
async function probeDns(
  pid: number,
  gateway: string,
  name: string,
  clock: Clock,
): Promise<string | null> {
  const { promise, resolve } = Promise.withResolvers<string | null>()
  const id = randomInt(0x10000)
  const socket = createSocket('udp4')
  socket.on('error', (error) => resolve(describe(error)))
  socket.on('message', (response) => {
    // The header (RFC 1035 §4.1.1): the id is at offset 0, and the number of records at 6.
    if (response.length < 12 || response.readUInt16BE(0) !== id) return
    resolve(response.readUInt16BE(6) > 0 ? null : 'the server knows no address')
  })

  using timers = new DisposableStack()
  try {
    const query = dnsPacket.encode({ type: 'query', id, questions: [{ type: 'A', name }] })
    inNetworkNamespace(pid, () => socket.bindSync())
    const send = (): void => socket.send(query, 53, gateway)
    send()
    timers.defer(clock.every(dnsResendMs, send))
    return await withTimeout(clock, timeoutMs, promise, () => noResponse)
  } catch (error) {
    return describe(error)
  } finally {
    socket.close()
  }
}
