// Whether the engine's firewall rules exist. It adds them when it starts, and does not restore them.
import { readFile } from 'node:fs/promises'
import type { RunCommand } from '../network/host-command.ts'

/** The built-in chains from which the engine jumps to its own, once it has a bridge network. */
const entryChains = [
  ['nat', 'PREROUTING'],
  ['filter', 'FORWARD'],
] as const

const readLegacyTables = (): Promise<string> =>
  readFile('/proc/net/ip_tables_names', 'latin1').catch(() => '')

/**
 * Returns true only if the rules are certainly missing in all three places where an engine may keep
 * them: iptables on nftables, legacy iptables, and the native nftables backend of Engine 29.
 */
export async function lacksEngineRules(
  run: RunCommand,
  legacyTables: () => Promise<string> = readLegacyTables,
): Promise<boolean> {
  const tables = await run('nft', ['list', 'tables'])
  if (tables.error !== null || /^table ip docker-bridges$/m.test(tables.output)) return false
  // Listing a legacy table that does not exist would create it.
  const legacy = (await legacyTables()).split('\n')
  for (const [table, chain] of entryChains) {
    const listings = await Promise.all([
      ...(tables.output.includes(`table ip ${table}\n`)
        ? [run('nft', ['list', 'chain', 'ip', table, chain])]
        : []),
      ...(legacy.includes(table)
        ? [run('iptables-legacy', ['-w', '1', '-t', table, '-S', chain])]
        : []),
    ])
    const isMissing = listings.every(({ output, error }) =>
      error === null ? !/(?:jump|-j) DOCKER/.test(output) : error.includes('No such file'),
    )
    if (isMissing) return true
  }
  return false
}
