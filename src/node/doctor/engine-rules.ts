// Whether the engine's firewall rules exist. It adds them when it starts, and does not restore them.
import { readFile } from 'node:fs/promises'
import type { RunCommand } from '../network/host-command.ts'

/** What decides how many rules an engine with a bridge network has. */
export interface EngineRuleNeeds {
  /** Such as 28. */
  readonly majorVersion: number
  /** The IPv4 host ports of its running containers. */
  readonly hostPortCount: number
}

const jump = /(?:jump|-j) DOCKER/g
/** iptables gives every rule on nftables a counter. */
const anyRule = /^-A |\scounter /gm

/** The chains to look at, each with a pattern and the least number of its matches. */
function expectedRules({ majorVersion, hostPortCount }: EngineRuleNeeds) {
  // A host port has a rule in both chains `DOCKER`. From Engine 28, a bridge has one in `filter`.
  const hasFilterRules = hostPortCount > 0 || majorVersion >= 28
  const all = [
    ['nat', 'PREROUTING', jump, 1],
    ['filter', 'FORWARD', jump, 1],
    ['nat', 'DOCKER', anyRule, hostPortCount],
    ['filter', 'DOCKER', anyRule, Number(hasFilterRules)],
  ] as const
  return all.filter(([, , , count]) => count > 0)
}

const readLegacyTables = (): Promise<string> =>
  readFile('/proc/net/ip_tables_names', 'latin1').catch(() => '')

/**
 * Returns true only if the rules are certainly missing in all three places where an engine may keep
 * them: iptables on nftables, legacy iptables, and the native nftables backend of Engine 29.
 */
export async function lacksEngineRules(
  run: RunCommand,
  needs: EngineRuleNeeds,
  legacyTables: () => Promise<string> = readLegacyTables,
): Promise<boolean> {
  const tables = await run('nft', ['list', 'tables'])
  if (tables.error !== null || /^table ip docker-bridges$/m.test(tables.output)) return false
  // Listing a legacy table that does not exist would create it.
  const legacy = (await legacyTables()).split('\n')
  for (const [table, chain, pattern, count] of expectedRules(needs)) {
    const listings = await Promise.all([
      ...(tables.output.includes(`table ip ${table}\n`)
        ? [run('nft', ['list', 'chain', 'ip', table, chain])]
        : []),
      ...(legacy.includes(table)
        ? [run('iptables-legacy', ['-w', '1', '-t', table, '-S', chain])]
        : []),
    ])
    const isMissing = listings.every(({ output, error }) =>
      error === null
        ? (output.match(pattern)?.length ?? 0) < count
        : /No such file|No chain/.test(error),
    )
    if (isMissing) return true
  }
  return false
}
