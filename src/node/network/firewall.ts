import { orNull } from '#mesh/base/mesh-error.ts'
import { countRules } from '#platform/kernel/nftables.ts'
import type { RunCommand } from './host-command.ts'
import { nftScript, sampleChains, type Ruleset } from './nft-script.ts'

/**
 * Keeps some nftables tables equal to a `Ruleset`, and leaves all other tables alone. Calls must
 * not overlap.
 */
export class Firewall {
  readonly #run: RunCommand
  /** The ruleset that the kernel has. Empty while the state of the kernel is unknown. */
  #applied: Ruleset = {}

  constructor(run: RunCommand) {
    this.#run = run
  }

  /**
   * Applies the difference to the last ruleset, or replaces the tables if their state is unknown.
   * It runs no program if nothing differs.
   *
   * @returns Whether the tables were replaced as a whole.
   * @throws Error with nft's message.
   */
  async apply(ruleset: Ruleset): Promise<boolean> {
    const isUnknown = Object.keys(this.#applied).length === 0
    const script = nftScript(this.#applied, ruleset)
    const error = script === '' ? null : await this.#load(script)
    this.#applied = error === null ? ruleset : {}
    if (error === null) return isUnknown
    if (isUnknown) throw new Error(error)
    return this.apply(ruleset)
  }

  /**
   * Checks that no other program has flushed the tables. If one has, the next `apply` restores them.
   *
   * @returns Whether they are intact.
   */
  verify(): boolean {
    const isIntact = sampleChains(this.#applied).every(
      ({ table, chain, ruleCount }) => orNull(() => countRules(table, chain)) === ruleCount,
    )
    if (!isIntact) this.#applied = {}
    return isIntact
  }

  /**
   * Runs a script, and returns nft's error or null. In a user namespace nft cannot enlarge its socket's
   * buffer, which holds about 300 VIPs. A larger script is split: the first transaction has all rules
   * that isolate networks, and only the chains of VIPs come later.
   * See `test/findings/nft-large-ruleset-in-user-namespace.sh`.
   */
  async #load(script: string): Promise<string | null> {
    const { error } = await this.#run('nft', ['-f', '-'], script)
    if (error?.includes('Message too long') !== true) return error
    const { base = [], vips = [] } = Object.groupBy(script.split(/^/m), (line) =>
      line.includes(' vip_') ? 'vips' : 'base',
    )
    if (vips.length < 2) return error
    const first = [...base, ...vips.splice(0, vips.length >> 1)]
    return (await this.#load(first.join(''))) ?? this.#load(vips.join(''))
  }
}
