// Finds the ports that a node's firewall will close after a move.
import { listOf } from '#model/formats/words.ts'
import { dockerUserRisks, firewallFindings, readFirewalls } from '../session/reachability.ts'
import { nodeName, type Session } from '../session/session.ts'
import { mergeConcerns, type Concerns, type Risk } from './plan.ts'
import type { SitePort } from './sites.ts'

/**
 * Returns a risk for each port that a firewall will close or open once meshd serves it. The engine forwards
 * its ports past the input rules, and a probe from the node itself passes those rules too.
 *
 * @param nodeIds - The nodes that will serve the ports. The default is all nodes.
 */
export async function firewallConcerns(
  session: Session,
  ports: readonly SitePort[],
  nodeIds?: readonly string[],
): Promise<Concerns> {
  const targets = new Map(
    ports
      .filter((it) => it.protocol !== 'sctp')
      .map((it) => [`${it.port}/${it.protocol}`, it.targetPort]),
  )
  if (targets.size === 0) return mergeConcerns([])
  const nodes = (await session.client.call('GET /nodes')).filter(
    ({ ID }) => nodeIds?.includes(ID) ?? true,
  )
  const reaches = await readFirewalls(session, nodes, [...targets.keys()], targets)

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
  return {
    obstacles: [],
    risks: [...risks, ...dockerUserRisks(reaches)],
    notes: unknown.length > 0 ? [note] : [],
  }
}
