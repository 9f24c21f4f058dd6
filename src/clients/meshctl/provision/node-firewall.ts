// Finds a firewall that keeps a new machine out, and words the rules that admit only the nodes.
import { isIP } from 'node:net'
import { formatHostPort, parseHostPort, type HostPort } from '#mesh/base/host-port.ts'
import { describeClosed } from '#model/diagnosis/filtered-port.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { InspectedMachine } from './machine.ts'

/** Where other nodes reach a manager. */
interface ManagerPorts {
  readonly name: string
  readonly control: HostPort
  readonly tcpPorts: readonly number[]
}

/** The ports of the package's profile for ufw, which a machine lacks before the install. */
const profilePorts = { tcp: [2377, 2378, 4789, 7946, 7947], udp: [7946, 7947] }

/**
 * Checks that the connected manager's firewall lets machines join. Its rules are judged for an arbitrary
 * client and may still admit a machine, so the machine must also fail to connect.
 *
 * @throws CommandError (conflict) with the rules for all nodes.
 */
export async function requireOpenFirewall(
  client: MeshClient,
  joining: readonly InspectedMachine[],
): Promise<void> {
  if (joining.length === 0) return
  const { name: manager, control, tcpPorts } = await readManagerPorts(client)
  const query = { ports: tcpPorts.map((port) => `${port}/tcp`).join(',') }
  const filtered = await client.call('GET /mesh/doctor/firewall/self', { query }).catch(() => [])

  for (const closed of filtered.filter(({ closedBy }) => closedBy.length > 0)) {
    const address = { host: control.host, port: Number.parseInt(closed.port) }
    for (const { name, ssh } of joining) {
      const failure = await ssh.testPort(address)
      // Only the control port is known to listen, so elsewhere a refusal proves no firewall.
      if (failure === null || (failure === 'refused' && address.port !== control.port)) continue
      throw new CommandError(exitCodes.conflict, {
        what: `${name} cannot reach the manager at ${formatHostPort(address)}`,
        why: `on ${manager}, ${describeClosed([closed]).what}`,
        hint: `${await adviseOnFirewalls(client, joining)}; then repeat this command`,
      })
    }
  }
}

/**
 * Returns how the nodes and the joining machines admit each other, and nobody else. One command
 * suits all machines, because every node connects to every other node.
 */
export async function adviseOnFirewalls(
  client: MeshClient,
  joining: readonly InspectedMachine[],
): Promise<string> {
  const { control, tcpPorts } = await readManagerPorts(client)
  const addresses = (await client.call('GET /nodes')).map(({ Status }) => Status.Addr)
  for (const { ssh, address } of joining) {
    addresses.push((await ssh.sourceAddressFor(control.host)) ?? address)
  }

  // Machines report their own addresses, and the operator runs this command as root.
  const sources = [...new Set(addresses)].filter((address) => isIP(address) !== 0)
  const tcp = [...new Set([...profilePorts.tcp, ...tcpPorts])]
  const allow = 'ufw allow from $ip to any port'
  const command = `for ip in ${sources.join(' ')}; do ${allow} ${tcp.join()} proto tcp; ${allow} ${profilePorts.udp.join()} proto udp; done`
  return `on each node and new machine with ufw, run \`${command}\`; docs/hosts.md has the rules for other firewalls`
}

async function readManagerPorts(client: MeshClient): Promise<ManagerPorts> {
  const { Name, Swarm } = await client.call('GET /info')
  const address = Swarm.RemoteManagers.find(({ NodeID }) => NodeID === Swarm.NodeID)?.Addr
  const control = parseHostPort(address ?? '') ?? { host: Swarm.NodeAddr, port: 2377 }

  // The API does not tell the gossip port. Beside a Swarm, both default ports are one higher.
  const gossip = control.port === 2378 ? 7947 : 7946
  const dataPath = Swarm.Cluster?.DataPathPort ?? 4789
  return { name: Name, control, tcpPorts: [control.port, gossip, dataPath] }
}
