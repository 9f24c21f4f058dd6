// The nftables rules that lead the HTTP ports of virtual IPs (`mesh.http`) to the ingress. Pure.
import { internalHttpPort } from '#model/network.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import { record, returnIfAllowed } from './call-rules.ts'
import type { NftTable } from './nft-script.ts'

/** Returns the first rules of a virtual IP's chain. `checkVipRule` has admitted the caller before. */
export const redirectRules = ({ gateway }: OverlayNetwork, ports?: readonly number[]): string[] =>
  ports ? [`tcp dport { ${ports.join(', ')} } dnat to ${gateway}:${internalHttpPort}`] : []

/** Returns the end of a match that leaves out these ports. */
export const exceptPorts = (ports?: readonly number[]): string =>
  ports ? ` tcp dport != { ${ports.join(', ')} }` : ''

/** Matches the packets for the ingress's port, after their translation. */
export const toInternalHttp: string = `ip daddr @gateways tcp dport ${internalHttpPort}`

const chains: NftTable['chains'] = {
  // These calls never reach the chain `calls`. Here they still have the virtual IP as their destination.
  http_calls: {
    hook: 'type filter hook prerouting priority -150',
    rules: ['iifname "mb-*" ip daddr . tcp dport @http_ports ct status dnat goto http_call'],
  },
  http_call: {
    rules: ['ip daddr @guarded_vips jump check_http', `ct status seen-reply ${record('seen')}`],
  },
  check_http: { rules: [...returnIfAllowed, record('refused'), 'drop'] },
  http_input: {
    hook: 'type filter hook input priority -13',
    rules: [`${toInternalHttp} ct status & dnat == 0 goto refuse`],
  },
  // While the ingress does not listen yet, a caller must repeat its SYN instead of failing. Only the
  // reset for a SYN has the sequence number 0 (RFC 9293 §3.10.7.1).
  http_output: {
    hook: 'type filter hook output priority -13',
    rules: [
      `ip saddr @gateways tcp sport ${internalHttpPort} tcp flags & rst != 0 tcp sequence 0 ct status dnat drop`,
    ],
  },
}

/** Builds the part of the table `ip mesh` that checks and records redirected calls. Empty without any. */
export function httpRules(networks: readonly OverlayNetwork[]): NftTable {
  const elements = networks
    .flatMap(({ services }) => services)
    .flatMap(({ vip, httpPorts = [] }) => httpPorts.map((port) => `${vip} . ${port}`))
  if (elements.length === 0) return { sets: {}, chains: {} }
  return { sets: { http_ports: { type: 'ipv4_addr . inet_service', elements } }, chains }
}
