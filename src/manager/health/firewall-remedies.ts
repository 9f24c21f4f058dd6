// Remedies in the commands of the firewall that a node has.
import type { ExaminedNode, FirewallObservation } from '#model/diagnosis/observations.ts'
import { listOf } from '#model/formats/words.ts'

const firewallOf = ({ result }: ExaminedNode): FirewallObservation | undefined =>
  result.kind === 'observed' ? result.observation.firewall : undefined

/**
 * Returns the command that opens ports such as `7946/udp`.
 *
 * @param isPublic - Whether clients need them, and not only the other nodes.
 */
export function openPortsCommand(
  firewall: FirewallObservation,
  ports: readonly string[],
  isPublic: boolean,
): string {
  if (firewall.name === 'ufw') return ports.map((port) => `ufw allow ${port}`).join(' && ')
  const zones = new Set([...(isPublic ? [firewall.clientZone] : []), ...firewall.peerZones])
  const flags = ports.map((port) => `--add-port ${port}`).join(' ')
  const commands = [...zones].map((zone) => `firewall-cmd --permanent --zone ${zone} ${flags}`)
  return [...commands, 'firewall-cmd --reload'].join(' && ')
}

/** Returns one clause for each way in which `nodes` open cluster ports; none if that is unknown. */
export function clusterPortRemedies(
  nodes: readonly ExaminedNode[],
  ports: readonly string[],
): string[] {
  const byClause = Map.groupBy(nodes, (node) => {
    const firewall = firewallOf(node)
    if (firewall !== undefined) {
      return `${firewall.name} is active: run \`${openPortsCommand(firewall, ports, false)}\``
    }
    // A node whose control port is blocked cannot say which firewall it has.
    if (node.result.kind === 'observed') return null
    const flags = ports.map((port) => `--add-port ${port}`).join(' ')
    const ufw = openPortsCommand({ name: 'ufw' }, ports, false)
    return `with ufw run \`${ufw}\`, and with firewalld \`firewall-cmd --permanent --zone ZONE ${flags} && firewall-cmd --reload\` for the other nodes' zone in \`firewall-cmd --get-active-zones\``
  })
  return [...byClause].flatMap(([clause, same]) =>
    clause === null ? [] : `on ${listOf(same.map(({ name }) => name))}, ${clause}`,
  )
}

/** Returns the remedy for overlay bridges that are in a filtering zone of firewalld, or null. */
export function closedBridgesRemedy(node: ExaminedNode): string | null {
  const firewall = firewallOf(node)
  if (firewall?.name !== 'firewalld' || firewall.closedBridges.length === 0) return null
  const { closedBridges, bridgeZone } = firewall
  const flags = [...new Set(closedBridges.map(({ entry }) => `--change-interface ${entry}`))]
  const zones = listOf(closedBridges.map(({ zone }) => zone))
  return `firewalld on ${node.name} filters overlay bridges in the zone ${zones}: run \`firewall-cmd --zone ${bridgeZone} ${flags.join(' ')}\` there, and remove them from that zone's permanent configuration`
}
