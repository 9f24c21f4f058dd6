// Finds out whether clients reach ports: by each node's firewall rules, and by a connection from here.
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { connect } from 'node:net'
import { networkInterfaces } from 'node:os'
import { isLoopbackIp, isPublicIp } from '#mesh/base/ip-address.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf } from '#model/formats/words.ts'
import {
  describeClosed,
  dockerUserRemedy,
  maxFilteredPorts,
  type FilteredPort,
} from '#model/diagnosis/filtered-port.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import { ClientError } from '../../api-client/client-error.ts'
import type { SshAddress } from '../../api-client/daemon-address.ts'
import { readSshConfig } from '../../api-client/ssh-connection.ts'
import { nodeName, type CliIo, type Session } from './session.ts'

/** What is known about one port of one node. */
export interface PortReach extends FilteredPort {
  readonly node: ApiNode
  /** The connection from this machine. Absent if none was tried. */
  readonly dial?: { readonly address: string; readonly isAnswered: boolean }
}

const maxDials = 256
const dialTimeoutMs = 2000
/** The waits before each attempt to connect. A node may still be opening a new port. */
const dialDelaysMs = [0, 500, 1500]

/**
 * Asks the ready nodes what their firewalls do with ports. A port without a report is `unknown`.
 *
 * @param ports - Such as `80/tcp`. Empty: the ports of each node's ingress.
 * @param targets - The target ports, by the names in `ports`.
 */
export async function readFirewalls(
  { client }: Session,
  nodes: readonly ApiNode[],
  ports: readonly string[],
  targets?: ReadonlyMap<string, number | undefined>,
): Promise<PortReach[]> {
  const asked = [...new Set(ports)].slice(0, maxFilteredPorts)
  const query = {
    ports: asked.join(','),
    targets: asked.map((it) => targets?.get(it) ?? 0).join(','),
  }
  const firewalls = await client
    .call('GET /mesh/doctor/firewall', { query })
    .catch((error: unknown) => {
      if (error instanceof ClientError) return []
      throw error
    })

  const unknown = asked.map((port): FilteredPort => ({
    port,
    state: 'unknown',
    closedBy: [],
    isDialable: false,
  }))
  const reports = new Map(firewalls.map(({ NodeID, Ports }) => [NodeID, Ports]))
  return nodes
    .filter(({ Status }) => Status.State === 'ready')
    .flatMap((node) => (reports.get(node.ID) ?? unknown).map((it) => ({ ...it, node })))
}

/** Returns a risk for each port that a rule in DOCKER-USER would close for a container. */
export function dockerUserRisks(
  reaches: readonly PortReach[],
): { id: `guard:${string}`; text: string; remedy: string }[] {
  const unguarded = reaches.filter((it) => it.bypassesDockerUser)
  return [...Map.groupBy(unguarded, ({ port }) => port)].map(([port, same]) => ({
    id: `guard:port/${port}:DOCKER-USER`,
    text: `on ${listOf(same.map(({ node }) => nodeName(node)))}, a rule in DOCKER-USER would close ${port} for a container, but meshd's ports do not pass that chain`,
    remedy: dockerUserRemedy,
  }))
}

/** Like `readFirewalls`. If meshctl runs on another machine, it also connects to the ports. */
export async function observeReach(
  session: Session,
  nodes: readonly ApiNode[],
  ports: readonly string[],
): Promise<PortReach[]> {
  const reaches = await readFirewalls(session, nodes, ports)
  const remote = await remoteAddressOf(session)
  if (remote === null) return reaches

  // A private address means the same machine here only if meshctl is on the cluster's network.
  const { Swarm } = await session.client.call('GET /info')
  const addressOf = ({ ID, Status }: ApiNode): string | null => {
    if (ID === Swarm.NodeID) return remote
    const isOnSameNetwork = remote === Swarm.NodeAddr && !isPublicIp(remote)
    return isOnSameNetwork || isPublicIp(Status.Addr) ? Status.Addr : null
  }

  let dials = 0
  return Promise.all(
    reaches.map(async (reach) => {
      const address = reach.isDialable && reach.closedBy.length === 0 && addressOf(reach.node)
      if (!address || ++dials > maxDials) return reach
      const isAnswered = await accepts(session.io, address, Number.parseInt(reach.port))
      return { ...reach, dial: { address, isAnswered } }
    }),
  )
}

/**
 * Returns the IP address at which this machine reaches the daemon's machine. Returns null if that is
 * this machine, or if it lies behind an ssh proxy.
 */
export async function remoteAddressOf({ client }: Session): Promise<string | null> {
  const daemon = await client.http.address()
  if (daemon.kind === 'unix') return null
  const host = daemon.kind === 'tcp' ? daemon.host : await sshHostOf(daemon)
  const found = host ? await lookup(host, { order: 'ipv4first' }).catch(() => null) : null
  if (found === null || isLoopbackIp(found.address)) return null

  const own = Object.values(networkInterfaces()).flat()
  return own.some((it) => it?.address === found.address) ? null : found.address
}

/** Returns the host that ssh dials by its configuration, unless it uses a proxy. */
async function sshHostOf(address: SshAddress): Promise<string | undefined> {
  const config = await readSshConfig(address)
  return /^proxy(?:jump|command) /m.test(config) ? undefined : /^hostname (\S+)/m.exec(config)?.[1]
}

async function accepts(io: CliIo, host: string, port: number): Promise<boolean> {
  for (const delayMs of dialDelaysMs) {
    await io.sleep(delayMs)
    const signal = AbortSignal.timeout(dialTimeoutMs)
    const socket = connect({ host, port, signal })
    const isConnected = await once(socket, 'connect').then(
      () => true,
      () => false,
    )
    socket.destroy()
    // Until the timeout, the kernel has repeated the attempt itself.
    if (isConnected || signal.aborted) return isConnected
  }
  return false
}

/** Reports closed ports with the command that opens them. Nodes with the same ports share a finding. */
export function firewallFindings(closed: readonly PortReach[]): Finding[] {
  const byNode = Map.groupBy(closed, ({ node }) => nodeName(node))
  const problems = [...byNode].map(([name, ports]) => ({ name, ...describeClosed(ports) }))
  return [...Map.groupBy(problems, ({ remedy }) => remedy)].map(([hint, same]) => {
    const nodes = same.map(({ name }) => name)
    return { severity: 'warning', nodes, what: `${listOf(nodes)}: ${same[0]?.what}`, hint }
  })
}

/** Reports the ports that did not answer this machine. */
export function dialFindings(reaches: readonly PortReach[]): Finding[] {
  const silent = reaches.filter(({ dial }) => dial?.isAnswered === false)
  return [...Map.groupBy(silent, ({ node }) => nodeName(node))].map(([name, same]) => ({
    severity: 'warning',
    nodes: [name],
    what: `${name}: this machine cannot connect to ${listOf(same.map(({ port }) => port))} at ${same[0]?.dial?.address}`,
    hint: "look for a firewall on the way, such as your provider's or a router's",
  }))
}

/** Warns of the ports that are blocked or did not answer. */
export function warnOfUnreachable(io: CliIo, reaches: readonly PortReach[]): void {
  const blocked = reaches.filter(({ state }) => state === 'blocked')
  for (const { what, hint } of [...firewallFindings(blocked), ...dialFindings(reaches)]) {
    io.err(`warning: ${what}; ${hint}\n`)
  }
}
