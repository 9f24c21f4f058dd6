// What a node reports about its firewall, and the commands that open a port. The field names are
// wire names.
import { listOf } from '../formats/words.ts'

/**
 * What a firewall does with the clients of a port, worst first.
 *
 * - `blocked`: it drops them, and no rule names the port.
 * - `restricted`: a rule for the port denies it, or admits only certain clients. That is intended.
 */
export const portStates = ['blocked', 'restricted', 'unknown', 'open'] as const
export type PortState = (typeof portStates)[number]

/** The most ports that a node judges at a time. */
export const maxFilteredPorts = 256

/** The program that manages a filter, and the place where a new rule belongs. */
export type FilterOwner =
  | { readonly name: 'ufw' | 'iptables' | 'iptables-legacy' }
  | { readonly name: 'firewalld'; readonly zone: string }
  | {
      readonly name: 'nftables'
      readonly family: string
      readonly table: string
      readonly chain: string
    }

/** One port in one node's firewall. */
export interface FilteredPort {
  /** The port and its protocol, such as `8080/tcp`. */
  readonly port: string
  readonly state: PortState
  /** The owners of the filters that block or restrict the port. */
  readonly closedBy: readonly FilterOwner[]
  /** Whether a client may test the port: it is TCP, is on every address, and wakes no service. */
  readonly isDialable: boolean
  /** Set if clients may get through, although the chain DOCKER-USER would keep them from a container. */
  readonly bypassesDockerUser?: true
}

/** How to close a port that `bypassesDockerUser`. */
export const dockerUserRemedy =
  "add the same rule to the chain INPUT, which meshd's ports pass, or publish the port on 127.0.0.1"

/** An entry of `GET /mesh/doctor/firewall`. A node that has not responded has no entry. */
export interface NodeFirewall {
  readonly NodeID: string
  readonly Ports: readonly FilteredPort[]
}

/** Says what closes some ports of a node, as in `ufw blocks 80/tcp`, and how to open them. */
export function describeClosed(ports: readonly FilteredPort[]): { what: string; remedy: string } {
  const byOwner = new Map<string, { owner: FilterOwner; names: string[] }>()
  for (const { port, closedBy } of ports) {
    for (const owner of closedBy) {
      byOwner.getOrInsert(JSON.stringify(owner), { owner, names: [] }).names.push(port)
    }
  }
  const groups = [...byOwner.values()]

  const isRestricted = ports.some(({ state }) => state === 'restricted')
  const verb = isRestricted ? 'restricts' : 'blocks'
  const what = groups
    .map(({ owner, names }) => `${owner.name} ${verb} ${listOf(names)}`)
    .join(', and ')

  const command = groups.map(({ owner, names }) => openCommandOf(owner, names)).join(' && ')
  const isSaved = groups.every(({ owner }) => owner.name === 'ufw' || owner.name === 'firewalld')
  const first = isRestricted ? 'remove any rule that denies the port, and ' : ''
  const then = isSaved ? '' : ', and save the rules for the next boot'
  return { what, remedy: `${first}run \`${command}\` there${then}` }
}

function openCommandOf(owner: FilterOwner, ports: readonly string[]): string {
  if (owner.name === 'firewalld') {
    const flags = ports.map((port) => `--add-port ${port}`).join(' ')
    return `firewall-cmd --permanent --zone ${owner.zone} ${flags} && firewall-cmd --reload`
  }

  const commands = ports.map((port) => {
    const [number, protocol] = port.split('/')
    if (owner.name === 'ufw') return `ufw allow ${port}`
    return owner.name === 'nftables'
      ? `nft insert rule ${owner.family} ${owner.table} ${owner.chain} ${protocol} dport ${number} accept`
      : `${owner.name} -I INPUT -p ${protocol} --dport ${number} -j ACCEPT`
  })
  return commands.join(' && ')
}
