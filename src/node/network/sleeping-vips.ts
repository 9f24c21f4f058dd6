// The virtual IPs of services with `mesh.sleep`: when they were last used, and how a client wakes them.
import { parseGoDuration } from '#model/formats/units.ts'
import { remoteMac } from '#model/network.ts'
import type { RunCommand } from './host-command.ts'
import type { NftTable } from './nft-script.ts'

const usedSet = 'used_vips'

/**
 * The nftables set that holds a virtual IP for the time of `mesh.sleep` after each new connection
 * to it.
 */
export const usedVipsSet: NftTable['sets'] = {
  [usedSet]: { type: 'ipv4_addr', isDynamic: true, elements: [] },
}

/**
 * Returns the rule that records a new connection to a virtual IP in `usedVipsSet`. It precedes the
 * rules that pick a task.
 */
export const recordUseRule = (sleepsAfterMs: number): string =>
  `update @${usedSet} { ip daddr timeout ${Math.ceil(sleepsAfterMs / 1000)}s }`

/** A virtual IP that has no ready task, with clients that may wake it. */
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

/**
 * Returns the rule of the bridge that passes a SYN to the TAP device. The ingress asks for the wake and
 * drops it, and the client's next SYN finds the task.
 */
export const divertRule = (vip: WaitingVip): string =>
  `${matchSyn(vip)} ether daddr set ${remoteMac} accept`

/**
 * Builds the chain that passes a SYN for a sleeping service to the ingress where headers may not be
 * rewritten, in place of `divertRule`. The host routes the SYN to the TAP device, and sends a copy,
 * because the engine's rules forward nothing out of an internal network.
 */
export const copyChain = (vips: readonly WaitingVip[]): NftTable['chains'] => ({
  wake: {
    hook: 'type filter hook forward priority -12',
    rules: vips.map(
      (vip) => `oifname "mt-*" ${matchSyn(vip)} dup to ${vip.address} device oif drop`,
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

const toMs = (text = ''): number => parseGoDuration(text, { allowDays: true }) ?? 0

/**
 * Returns how long ago each virtual IP in `usedVipsSet` got a new connection, in milliseconds. Null
 * if nft fails.
 */
export async function readVipUse(run: RunCommand): Promise<Map<string, number> | null> {
  const { output, error } = await run('nft', [`list set ip mesh ${usedSet}`])
  if (error !== null) return null
  const elements = output.matchAll(/(\d+(?:\.\d+){3}) timeout (\w+)(?: expires (\w+))?/g)
  return new Map(
    Array.from(elements, ([, address = '', timeout, left]) => [
      address,
      Math.max(0, toMs(timeout) - toMs(left)),
    ]),
  )
}
