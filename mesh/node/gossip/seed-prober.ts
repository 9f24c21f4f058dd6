import type { Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'

const checkMs = 2000

export interface SeedProberDeps {
  readonly clock: Clock
  /** Whether this node is in contact with a leader or has a catalog feed. */
  readonly isConnected: () => boolean
  /** Returns the member that listens at a mesh address, or null. */
  readonly probeIdentity: (address: string) => Promise<NodeId | null>
  readonly onChange: () => void
}

/**
 * While a member cannot reach its cluster, looks for another member at the address of `--join`. After
 * all machines have got new addresses, that is the only one that leads to the cluster.
 */
export class SeedProber {
  readonly #address: string
  readonly #deps: SeedProberDeps
  readonly #stopChecks: () => void
  #found: NodeId | null = null
  #isStopped = false

  /** @param address - `host:port` of the mesh. */
  constructor(address: string, deps: SeedProberDeps) {
    this.#address = address
    this.#deps = deps
    // A probe ends before the next check.
    this.#stopChecks = deps.clock.every(checkMs, () => void this.#check())
  }

  /** Returns the address at which to dial a member in place of its recorded one, if there is one. */
  addressOf(node: NodeId): string | undefined {
    return node === this.#found ? this.#address : undefined
  }

  stop(): void {
    this.#isStopped = true
    this.#stopChecks()
  }

  async #check(): Promise<void> {
    const { isConnected, probeIdentity, onChange } = this.#deps
    const found = isConnected() ? null : await probeIdentity(this.#address)
    if (found === this.#found || this.#isStopped) return
    this.#found = found
    onChange()
  }
}
