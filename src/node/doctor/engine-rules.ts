// Whether the engine's firewall rules exist. It adds them when it starts, and does not restore them.
import { readFile } from 'node:fs/promises'
import { isIPv4 } from 'node:net'
import type { ContainerInfo } from 'dockerode'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import { runCommand, type RunCommand } from '../network/host-command.ts'

/** What decides how many rules an engine with a bridge network has. */
export interface EngineRuleNeeds {
  /** The major version of the engine, such as 28. */
  readonly majorVersion: number
  /** The number of IPv4 host ports of the engine's running containers. */
  readonly hostPortCount: number
}

const recheckMs = 500
const jump = /(?:jump|-j) DOCKER/g
/**
 * Matches each rule in a listing of iptables or nft. On nftables, iptables gives every rule a
 * counter.
 */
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
 * Checks whether the engine's firewall rules are missing. Returns true only if they are certainly
 * missing in all three places where an engine may keep them: iptables on nftables, legacy iptables,
 * and the native nftables backend of Engine 29.
 *
 * @returns Null if `nft` cannot list the tables.
 */
export async function lacksEngineRules(
  run: RunCommand,
  needs: EngineRuleNeeds,
  legacyTables: () => Promise<string> = readLegacyTables,
): Promise<boolean | null> {
  const tables = await run('nft', ['list', 'tables'])
  if (tables.error !== null) return null
  if (/^table ip docker-bridges$/m.test(tables.output)) return false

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

/** The requests to an engine that decide which rules it needs. */
export interface EngineLists {
  readonly version: string
  networks(): Promise<readonly { readonly Driver: string; readonly Internal?: boolean }[]>
  containers(): Promise<readonly ContainerInfo[]>
}

/**
 * Whether an engine that manages firewall rules has lost them. Null if that cannot be seen.
 *
 * @throws The error of a request to the engine.
 */
export async function hasLostRules(engine: EngineLists, clock: Clock): Promise<boolean | null> {
  const networks = await engine.networks()
  if (!networks.some(({ Driver, Internal }) => Driver === 'bridge' && !Internal)) return false
  const majorVersion = Number.parseInt(engine.version, 10)
  const lacksRules = async (): Promise<boolean | null> => {
    const ports = (await engine.containers()).flatMap(({ Ports }) => Ports ?? [])
    const hostPortCount = ports.filter(({ IP, PublicPort }) => isIPv4(IP) && PublicPort > 0).length
    return lacksEngineRules(runCommand, { majorVersion, hostPortCount })
  }
  const isMissing = await lacksRules()
  if (isMissing !== true) return isMissing
  // A container that stops loses its rules before it leaves the listing.
  await sleep(clock, recheckMs)
  return lacksRules()
}
