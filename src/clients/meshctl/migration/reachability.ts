// The way from clients to the nodes: where a move's probes connect, and what a firewall will close.
import { networkInterfaces } from 'node:os'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { listOf } from '#model/diagnosis/report.ts'
import { firewallFindings, readFirewalls, remoteAddressOf } from '../session/reachability.ts'
import { nodeName, type Session } from '../session/session.ts'
import { mergeConcerns, type Concerns, type Risk } from './plan.ts'
import type { SitePort } from './sites.ts'

/**
 * Returns the address at which this machine asks the sites of the daemon's node. It avoids the
 * loopback address: there, docker-proxy hides the client's address from Traefik but not from the
 * edge, so an allow list would answer differently.
 */
export async function probeAddressOf(session: Session): Promise<string> {
  const remote = await remoteAddressOf(session)
  if (remote !== null) return remote

  const { NodeID, NodeAddr } = (await session.client.call('GET /info')).Swarm
  const published = (await session.client.call('GET /nodes/{}', NodeID)).Mesh?.PublishAddr ?? '::'
  if (published !== '::' && published !== '0.0.0.0') return published
  if (!isLoopbackIp(NodeAddr)) return NodeAddr

  const own = Object.values(networkInterfaces()).flat()
  return own.find((it) => it?.family === 'IPv4' && !it.internal)?.address ?? NodeAddr
}

/**
 * Returns a risk for each port that a firewall will close once meshd serves it. The engine forwards
 * its ports past the input rules, and a probe from the node itself passes those rules too.
 *
 * @param nodeIds - The nodes that will serve the ports. The default is all nodes.
 */
export async function firewallConcerns(
  session: Session,
  ports: readonly SitePort[],
  nodeIds?: readonly string[],
): Promise<Concerns> {
  const names = ports
    .filter((it) => it.protocol !== 'sctp')
    .map((it) => `${it.port}/${it.protocol}`)
  if (names.length === 0) return mergeConcerns([])
  const nodes = (await session.client.call('GET /nodes')).filter(
    ({ ID }) => nodeIds?.includes(ID) ?? true,
  )
  const reaches = await readFirewalls(session, nodes, names)

  const closed = reaches.filter(({ closedBy }) => closedBy.length > 0)
  const risks = [...Map.groupBy(closed, ({ port }) => port)].flatMap(([port, same]) =>
    firewallFindings(same).map(({ what, hint }): Risk => ({
      id: `firewall:${port}`,
      text: `${what}, which applies to meshd's ports though not to Docker's; ${hint}`,
    })),
  )

  const unknown = reaches.filter(({ state }) => state === 'unknown')
  const where = listOf(unknown.map(({ node }) => nodeName(node)))
  const note = `the firewall of ${where} will apply to ${listOf(unknown.map(({ port }) => port))}, and could not be checked`
  return { obstacles: [], risks, notes: unknown.length > 0 ? [note] : [] }
}
