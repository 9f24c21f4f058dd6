// Lets containers reach the DNS server, and the port for `mesh.http`, on a host that drops unknown incoming packets.
//
// An `accept` in one nftables table does not override a `drop` in another, so the exception has to
// be in the firewall's own chain. For firewalld, see `firewalld.ts`.
import type { Log } from '#mesh/base/log.ts'
import { dnsPort, internalHttpPort } from '#model/network.ts'
import type { RunCommand } from './host-command.ts'

/** The iptables rules that let containers reach these ports, as `iptables -S` prints them. */
const rules = [
  ['udp', dnsPort],
  ['tcp', dnsPort],
  ['tcp', internalHttpPort],
].map(([protocol, port]) => `INPUT -i mb-+ -p ${protocol} -m ${protocol} --dport ${port} -j ACCEPT`)

/**
 * Plans the changes to iptables' INPUT chain, which ufw uses. A chain that drops nothing stays as
 * it is.
 *
 * @param listing - The output of `iptables -S INPUT`.
 * @param isNeeded - Whether the node has overlay networks.
 */
export function planDnsAccess(listing: string, isNeeded: boolean): string[] {
  const lines = listing.split('\n')
  const present = rules.filter((rule) => lines.includes(`-A ${rule}`))
  if (!isNeeded) return present.map((rule) => `-D ${rule}`)
  const mayDrop = lines.some((line) => line !== '' && !line.endsWith(' ACCEPT'))
  return mayDrop ? rules.filter((rule) => !present.includes(rule)).map((rule) => `-I ${rule}`) : []
}

/**
 * Adds or removes the iptables rules that let containers reach the DNS server. On a host without
 * iptables, it does nothing.
 *
 * @returns False if it has tried a change, or another program held the lock of iptables.
 */
export async function syncDnsAccess(
  isNeeded: boolean,
  run: RunCommand,
  log: Log,
): Promise<boolean> {
  const listing = await run('iptables', ['-w', '1', '-S', 'INPUT'])
  const changes = planDnsAccess(listing.output, isNeeded)
  for (const change of changes) {
    const { error } = await run('iptables', ['-w', '1', ...change.split(' ')])
    if (error === null) log.info({ change }, 'changed an iptables rule for the DNS of containers')
    else log.warn({ change, reason: error }, 'cannot change an iptables rule')
  }
  return changes.length === 0 && !/xtables lock|temporarily unavailable/.test(listing.error ?? '')
}

/**
 * Warns if a native nftables firewall drops incoming packets by default. meshd does not change such
 * a firewall.
 */
export async function warnOfInputPolicy(run: RunCommand, log: Log): Promise<void> {
  const { output } = await run('nft', ['list', 'chains'])
  for (const text of output.split(/^table /m)) {
    const table = /^(?:inet \S+|ip (?!filter )\S+)/.exec(text)?.[0]
    if (table === undefined || !/hook input .*policy drop/.test(text)) continue
    const rule = `iifname "mb-*" meta l4proto { tcp, udp } th dport ${dnsPort}-${internalHttpPort} accept`
    log.warn({ table, rule }, 'containers can resolve no names unless this firewall has the rule')
  }
}
