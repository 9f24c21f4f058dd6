// Chooses the vantage point of a move's probes: this machine, or the daemon's node.
import { isIPv4 } from 'node:net'
import { isLoopbackIp, isPublicIp } from '#mesh/base/ip-address.ts'
import type { SiteAnswer } from '#model/diagnosis/site-answer.ts'
import { ownAddresses, ownNetworkId } from '#platform/runtime/own-network.ts'
import { prober } from '#wire/site-probe/prober.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import { remoteAddressOf } from '../session/reachability.ts'
import type { Session } from '../session/session.ts'
import type { Site } from './sites.ts'

/** Sends the probes of one move. A site's answers are comparable only if they share a vantage point. */
export interface Vantage {
  ask(site: Site): Promise<SiteAnswer>
  /** Asks from the daemon's node. Unless meshctl runs there, only that node's own sites can be asked. */
  askFromNode(site: Site): Promise<SiteAnswer>
}

/** The most ports that are tried to find out whether this machine reaches a remote node. */
const maxTriedPorts = 16

/**
 * Chooses this machine if it is the daemon's node or reaches one of `sites`, and otherwise that node.
 *
 * @param server - The address of the node that serves the sites. The default is the daemon's node.
 */
export async function chooseVantage(
  session: Session,
  sites: readonly Site[],
  server?: string,
): Promise<Vantage> {
  const { client } = session
  const node = await locateNode(session)
  const addressOf = ({ address = server }: Site): string =>
    address === undefined || address === node.advertised ? node.address : address

  const askFromNode = async (site: Site): Promise<SiteAnswer> => {
    if (node.isHere) return prober.ask(site, addressOf(site))
    const query = { site: JSON.stringify({ ...site, address: addressOf(site) }) }
    const answer = await client.call('GET /mesh/import/probe', { query }).catch(nullIfDenied)
    return answer ?? { kind: 'unasked' }
  }
  const remote = node.isHere ? null : await remoteAddressOf(session)
  if (remote === null) return { ask: askFromNode, askFromNode }

  // A private address means the same machine here only if meshctl is on the cluster's network.
  const isOnSameNetwork = remote === node.advertised && !isPublicIp(remote)
  const direct = new Map<string, string>()
  for (const { Status } of await client.call('GET /nodes')) {
    if (isOnSameNetwork || isPublicIp(Status.Addr)) direct.set(Status.Addr, Status.Addr)
  }
  direct.set(node.address, remote)
  const ask = (site: Site): Promise<SiteAnswer> => {
    const address = direct.get(addressOf(site))
    return address === undefined ? askFromNode(site) : prober.ask(site, address)
  }

  const byPort = new Map(sites.filter((it) => direct.has(addressOf(it))).map((it) => [it.port, it]))
  const answers = await Promise.all([...byPort.values()].slice(0, maxTriedPorts).map(ask))
  return { ask: answers.some(({ kind }) => kind !== 'failed') ? ask : askFromNode, askFromNode }
}

/** Finds the address at which the daemon's node asks its own sites, and whether meshctl runs there. */
async function locateNode({ client }: Session) {
  const { NodeID, NodeAddr: advertised } = (await client.call('GET /info')).Swarm
  const published = (await client.call('GET /nodes/{}', NodeID)).Mesh?.PublishAddr ?? '::'
  const network = (await client.call('GET /mesh/import/self').catch(nullIfDenied))?.Network
  const isHere = network?.ID ? network.ID === ownNetworkId() : ownAddresses().includes(advertised)
  if (published !== '::' && published !== '0.0.0.0') {
    return { isHere, advertised, address: published }
  }

  // On loopback, docker-proxy hides the client's address from Traefik but not from the edge, so an
  // allow list would answer differently. Behind NAT, no interface has the advertised address.
  const all = network?.Addresses ?? (isHere ? ownAddresses() : [])
  const outer = all.filter((it) => !isLoopbackIp(it))
  const address = outer.includes(advertised) ? advertised : (outer.find(isIPv4) ?? advertised)
  return { isHere, advertised, address }
}

/** Returns null if the daemon forbids a request. */
function nullIfDenied(error: unknown): null {
  if (refusalOf(error)?.status === 403) return null
  throw error
}
