// The nftables rules that lead the SYNs for a sleeping or restarting service to the ingress. The ingress
// keeps them, and sends them on once these rules are gone. Pure.
import { remoteMac } from '#model/network.ts'
import type { NftTable } from './nft-script.ts'

/** A virtual IP that has no ready task, with clients that wait for one. */
export interface WaitingVip {
  readonly address: string
  /** The nft expression that matches these clients. */
  readonly callers: string
}

/**
 * Returns the nft expression that matches a client's SYN to a waiting virtual IP. Open connections
 * stay with their draining task.
 */
const matchSyn = ({ address, callers }: WaitingVip): string =>
  `${callers} ip daddr ${address} tcp flags & (syn | ack) == syn`

/** Returns the rule of the bridge that passes a SYN to the TAP device. */
export const divertRule = (vip: WaitingVip): string =>
  `${matchSyn(vip)} ether daddr set ${remoteMac} accept`

/**
 * Builds the chain for the SYNs that the host routes to the TAP device, which would otherwise be refused.
 * One that the ingress has sent on too early is dropped. Where headers may not be rewritten, all SYNs
 * come this way instead of `divertRule`. The ingress then gets a copy, because the engine's rules forward
 * nothing out of an internal network.
 */
export const routedSynChain = (
  vips: readonly WaitingVip[],
  canRewrite: boolean,
): NftTable['chains'] => ({
  wake: {
    hook: 'type filter hook forward priority -12',
    rules: vips.map(
      (vip) =>
        `oifname "mt-*" ${matchSyn(vip)} ${canRewrite ? '' : `dup to ${vip.address} device oif `}drop`,
    ),
  },
})

/**
 * Builds the chain that hides the SYNs for waiting virtual IPs from conntrack. It would remember
 * them as untranslated, and the client would never connect.
 */
export const untrackedChain = (vips: readonly WaitingVip[]): NftTable['chains'] => ({
  raw_prerouting: {
    hook: 'type filter hook prerouting priority -300',
    rules: vips.map((vip) => `${matchSyn(vip)} notrack`),
  },
})
