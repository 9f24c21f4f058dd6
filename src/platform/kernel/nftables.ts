// Reads nftables by netlink, which needs CAP_NET_ADMIN and no program.

import { encodeAttribute, requestNetlink } from './netlink.ts'

/** `NFT_MSG_GETRULE` in the subsystem `NFNL_SUBSYS_NFTABLES`. */
const getRule = (10 << 8) | 7
const NFTA_RULE_TABLE = 1
const NFTA_RULE_CHAIN = 2
/** The `NFPROTO_*` of each family. */
const families: Readonly<Record<string, number>> = { inet: 1, ip: 2, arp: 3, bridge: 7, ip6: 10 }

/**
 * Counts the rules of a chain in this network namespace. A missing table or chain has none.
 *
 * @param table - As nft names it, such as `ip mesh`.
 * @throws KernelError
 */
export function countRules(table: string, chain: string): number {
  const [family = '', name = ''] = table.split(' ')
  return requestNetlink({ protocol: 'netfilter', type: getRule, mode: 'dump' }, [
    Uint8Array.of(families[family] ?? 0, 0, 0, 0),
    encodeAttribute(NFTA_RULE_TABLE, Buffer.from(`${name}\0`)),
    encodeAttribute(NFTA_RULE_CHAIN, Buffer.from(`${chain}\0`)),
  ]).length
}
