// A wildcard address cannot be bound while another program has the port on one address, as
// systemd-resolved has port 53 on 127.0.0.53. The port is then bound on each local address instead.
import { bindKey, expandWildcard, type BindAddress } from './bind-address.ts'
import type { BindProbe, BindProbeResult } from './bind-manager.ts'

/**
 * The address that is probed to tell whether another program has bound a port's wildcard. No
 * program chooses this address, so only a wildcard makes it busy.
 */
const unusedLoopback = '127.0.79.80'

/**
 * How many probes, of four a second, a program that had a port's wildcard gets to release the rest of
 * the port. Docker ends its proxy for IPv4 before its proxy for IPv6.
 * See `test/findings/docker-stop-republishes-ports.sh`.
 */
const releaseProbes = 20

/**
 * Decides which TCP wildcard addresses are replaced by the local addresses. The decision lasts while
 * the port is published: a return to the wildcard would reset queued clients, and would take the
 * address of a program that only restarts.
 */
export class WildcardFallback {
  readonly #probe: BindProbe
  readonly #onReplaced: (wildcard: BindAddress) => void
  /** The keys of the TCP wildcard addresses of published ports. */
  #wildcards: ReadonlySet<string> = new Set()
  #replaced = new Set<string>()
  #replacedPorts: ReadonlySet<number> = new Set()
  /** The probes that remain of `releaseProbes`, by the key of a wildcard. */
  #probesLeft = new Map<string, number>()

  /**
   * Creates a fallback that has replaced no address yet.
   *
   * @param onReplaced - Called when a wildcard is replaced. It must call `expand` again.
   */
  constructor(probe: BindProbe, onReplaced: (wildcard: BindAddress) => void) {
    this.#probe = probe
    this.#onReplaced = onReplaced
  }

  /**
   * Returns the addresses to bind: `published`, with the local addresses in place of each replaced
   * wildcard.
   */
  expand(published: readonly BindAddress[], local: readonly string[]): BindAddress[] {
    this.#wildcards = new Set(published.filter(isTcpWildcard).map(bindKey))
    this.#replaced = this.#replaced.intersection(this.#wildcards)
    this.#probesLeft = new Map([...this.#probesLeft].filter(([key]) => this.#wildcards.has(key)))

    const isReplaced = (address: BindAddress): boolean => this.#replaced.has(bindKey(address))
    this.#replacedPorts = new Set(published.filter(isReplaced).map(({ port }) => port))
    return published.flatMap((address) =>
      isReplaced(address)
        ? expandWildcard(address.host, local).map((host) => ({ ...address, host }))
        : address,
    )
  }

  /** Whether an address belongs to a port whose wildcard address was replaced. */
  isFallback({ protocol, port }: BindAddress): boolean {
    return protocol === 'tcp' && this.#replacedPorts.has(port)
  }

  /** A `BindProbe` that also finds out whether a wildcard is in use on only some addresses. */
  probe(address: BindAddress, result: BindProbeResult): () => void {
    const key = bindKey(address)
    if (!this.#wildcards.has(key)) return this.#probe(address, result)

    let cancel: () => void
    const probeWildcard = (onInUse: () => void): void => {
      cancel = this.#probe(address, {
        onFree: result.onFree,
        onFailed: (code) => (code === 'EADDRINUSE' ? onInUse() : result.onFailed(code)),
      })
    }
    const onAllTaken = (): void => {
      this.#probesLeft.set(key, releaseProbes)
      result.onFailed('EADDRINUSE')
    }
    const onSomeTaken = (): void => {
      const probesLeft = this.#probesLeft.get(key) ?? 0
      if (probesLeft > 0) this.#probesLeft.set(key, probesLeft - 1)
      else {
        this.#replaced.add(key)
        this.#onReplaced(address)
      }
      result.onFailed('EADDRINUSE')
    }

    probeWildcard(() => {
      // The other program may have ended between the first two probes.
      cancel = this.#probe(
        { ...address, host: unusedLoopback },
        { onFree: () => probeWildcard(onSomeTaken), onFailed: onAllTaken },
      )
    })
    return () => cancel()
  }
}

const isTcpWildcard = ({ protocol, host }: BindAddress): boolean =>
  protocol === 'tcp' && (host === '::' || host === '0.0.0.0')
