// The virtual IPs of services with `mesh.sleep`: when they were last used.
import { parseGoDuration } from '#model/formats/units.ts'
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
