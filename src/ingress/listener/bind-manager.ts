import type { DriverDeps, LogFields } from '#mesh/base/log.ts'
import { LogThrottle } from '#mesh/base/rate-limit.ts'
import { explainBindError } from '#model/bind-error.ts'
import { wordRemedy } from '#model/remedies.ts'
import { exhaustionByErrno } from '#platform/io/resource-exhaustion.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'
import type { BindState } from '#wire/ingress-message.ts'
import { formatPort } from '#wire/ingress-series.ts'
import { bindKey, type BindAddress, type BindChange, type PortKey } from './bind-address.ts'

/**
 * Binds an address exclusively and releases it again. The result is reported in a later loop
 * iteration. Returns a cancel function.
 */
export type BindProbe = (address: BindAddress, result: BindProbeResult) => () => void

/** Receives the result of a `BindProbe`. `code` is an errno name. */
export interface BindProbeResult {
  readonly onFree: () => void
  readonly onFailed: (code: string) => void
}

export interface BindManagerOptions extends DriverDeps {
  readonly probe: BindProbe
  /**
   * Whether this node must have the address. Other addresses may exist on one node only, or move.
   */
  isRequiredHost(host: string): boolean
  /** The name of the service that publishes a port, for the log. */
  serviceOf(port: PortKey): string | undefined
  /** Called when the set of addresses that the workers should listen on changes. */
  onChanged(change: BindChange): void
  /** Called when the ports that cannot be opened, or the reason for one of them, change. */
  onConflicts(ports: readonly string[]): void
}

const retryMs = 250
/** Bounds a round of probes, so that the thread handles signals and daemon messages in between. */
const maxConcurrentProbes = 32

/**
 * Checks that an address is free before the workers listen on it, and retries those that are not.
 * With SO_REUSEPORT alone, another program of the same user, such as a second meshd, would silently
 * receive a share of the connections. It runs on the main thread of the ingress process.
 */
export class BindManager {
  readonly #options: BindManagerOptions
  #desired: ReadonlyMap<string, BindAddress> = new Map()
  readonly #bound = new Map<string, BindAddress>()
  /** Addresses whose last probe failed, with the errno name. */
  readonly #failed = new Map<string, BindAddress & { readonly code: string }>()
  /** Listeners with a configuration error, by formatted port. They are never probed. */
  #invalid: ReadonlyMap<string, ListenerConfig> = new Map()
  /** Addresses that this node does not have at the moment, and need not have. */
  readonly #absent = new Map<string, BindAddress>()
  /** The cancel functions of running probes. */
  readonly #probes = new Map<string, () => void>()
  readonly #probeQueue = new Map<string, BindAddress>()
  #hasConflictsChanged = false
  readonly #logThrottle: LogThrottle
  /** Null while all addresses are bound, so that an idle ingress is not woken. */
  #cancelRetries: (() => void) | null = null
  #isStopped = false

  constructor(options: BindManagerOptions) {
    this.#options = options
    this.#logThrottle = new LogThrottle(options.clock)
  }

  /** Names of the ports that are invalid, or that cannot be bound on at least one address. */
  get conflicts(): readonly string[] {
    const failed = [...this.#failed.values()].filter(({ code }) => !isExhaustionCode(code))
    const ports: PortKey[] = [...failed, ...this.#invalid.values()]
    return [...new Set(ports.sort((left, right) => left.port - right.port).map(formatPort))]
  }

  /** The state of every desired address and every invalid listener. */
  get states(): readonly BindState[] {
    const desired = [...this.#desired].map(([key, address]) => ({
      ...address,
      ...this.#stateOf(key),
    }))
    const invalid = [...this.#invalid.values()].map(
      ({ protocol, port, error = '' }) =>
        ({ protocol, host: '', port, state: 'invalid', error }) as const,
    )
    return [...desired, ...invalid]
  }

  /**
   * Replaces the set of addresses to bind.
   *
   * @param invalid - Listeners with an `error`. They have no addresses and are only reported.
   */
  setDesired(addresses: readonly BindAddress[], invalid: readonly ListenerConfig[]): void {
    this.#setInvalid(invalid)
    this.#desired = new Map(addresses.map((address) => [bindKey(address), address]))
    const isObsolete = (key: string): boolean => !this.#desired.has(key)
    this.#close(deleteWhere(this.#bound, isObsolete))
    deleteWhere(this.#absent, isObsolete)
    deleteWhere(this.#probeQueue, isObsolete)
    if (deleteWhere(this.#failed, isObsolete).length > 0) this.#hasConflictsChanged = true
    this.#probeWhere((key) => !this.#isProbed(key))
  }

  /**
   * Records that a worker could not listen, usually because another program bound the address after
   * the probe.
   */
  reportListenFailure(address: BindAddress, code: string): void {
    const key = bindKey(address)
    if (!this.#bound.delete(key)) return
    this.#close([address])
    this.#markFailed(key, address, code)
    this.#runProbes()
  }

  stop(): void {
    this.#isStopped = true
    this.#cancelRetries?.()
    for (const cancel of this.#probes.values()) cancel()
    this.#probes.clear()
    this.#probeQueue.clear()
  }

  #setInvalid(listeners: readonly ListenerConfig[]): void {
    const before = this.#invalid
    this.#invalid = new Map(listeners.map((listener) => [formatPort(listener), listener]))
    if (this.#invalid.size !== before.size) this.#hasConflictsChanged = true
    for (const [port, { serviceName: service, error: reason }] of this.#invalid) {
      if (before.get(port)?.error === reason) continue
      this.#hasConflictsChanged = true
      this.#options.log.error({ service, port, reason }, 'published port stays closed')
    }
  }

  #stateOf(key: string): Pick<BindState, 'state' | 'error'> {
    if (this.#bound.has(key)) return { state: 'bound' }
    const code = this.#failed.get(key)?.code
    if (code === undefined) return { state: this.#absent.has(key) ? 'absent' : 'opening' }
    return code === 'EADDRINUSE' ? { state: 'taken' } : { state: 'failed', error: code }
  }

  #isProbed(key: string): boolean {
    return this.#bound.has(key) || this.#failed.has(key) || this.#absent.has(key)
  }

  #retry(): void {
    if (this.#failed.size + this.#absent.size === 0) {
      this.#cancelRetries?.()
      this.#cancelRetries = null
      return
    }
    if (this.#probes.size === 0) this.#probeWhere((key) => !this.#bound.has(key))
  }

  #probeWhere(isDue: (key: string) => boolean): void {
    for (const [key, address] of this.#desired) {
      if (isDue(key) && !this.#probes.has(key)) this.#probeQueue.set(key, address)
    }
    this.#runProbes()
  }

  /**
   * When a round of probes has ended, starts the next one. After the last, reports the conflicts.
   */
  #runProbes(): void {
    if (this.#probes.size > 0) return
    for (const [key, address] of this.#probeQueue) {
      if (this.#probes.size === maxConcurrentProbes) break
      this.#probeQueue.delete(key)
      this.#probe(key, address)
    }
    if (this.#probes.size > 0 || !this.#hasConflictsChanged) return
    this.#hasConflictsChanged = false
    this.#options.onConflicts(this.conflicts)
  }

  #probe(key: string, address: BindAddress): void {
    const finish = (record: () => void): void => {
      if (this.#probes.delete(key) && this.#desired.has(key)) record()
      this.#runProbes()
    }
    const cancel = this.#options.probe(address, {
      onFree: () => finish(() => this.#markBound(key, address)),
      onFailed: (code) => finish(() => this.#markFailed(key, address, code)),
    })
    this.#probes.set(key, cancel)
  }

  #markBound(key: string, address: BindAddress): void {
    this.#absent.delete(key)
    this.#bound.set(key, address)
    this.#options.onChanged({ closed: [], opened: [address] })
    const code = this.#failed.get(key)?.code
    this.#failed.delete(key)
    if (code === undefined || isExhaustionCode(code)) return
    this.#options.log.info(this.#logFields(address), 'port is free again')
    this.#hasConflictsChanged = true
  }

  #markFailed(key: string, address: BindAddress, code: string): void {
    if (!this.#isStopped) {
      this.#cancelRetries ??= this.#options.clock.every(retryMs, () => this.#retry())
    }
    if (code === 'EADDRNOTAVAIL' && !this.#options.isRequiredHost(address.host)) {
      this.#absent.set(key, address)
      if (this.#failed.delete(key)) this.#hasConflictsChanged = true
      return
    }
    this.#absent.delete(key)
    const before = this.#failed.get(key)?.code
    if (before === code) return
    this.#failed.set(key, { ...address, code })
    const wasConflict = before !== undefined && !isExhaustionCode(before)
    if (wasConflict || !isExhaustionCode(code)) this.#hasConflictsChanged = true
    // Resource exhaustion affects all ports at once, so it is logged once.
    if (isExhaustionCode(code) && !this.#logThrottle.shouldLog(code)) return
    const { text: reason, remedy } = explainBindError(code, address)
    const fields = { ...this.#logFields(address), code, reason, try: wordRemedy(remedy) }
    this.#options.log.warn(fields, 'cannot listen on port; retrying')
  }

  #logFields(address: BindAddress): LogFields {
    const service = this.#options.serviceOf(address)
    return {
      ...(service !== undefined && { service }),
      port: formatPort(address),
      address: address.host,
    }
  }

  #close(closed: readonly BindAddress[]): void {
    if (closed.length > 0) this.#options.onChanged({ closed, opened: [] })
  }
}

/**
 * Whether a bind error means that the process has run out of a resource. Resource exhaustion is
 * temporary and is no conflict. For bind(2), `EADDRNOTAVAIL` is not exhaustion.
 */
const isExhaustionCode = (code: string): boolean =>
  code !== 'EADDRNOTAVAIL' && code in exhaustionByErrno

/** Deletes the matching entries and returns their addresses. */
function deleteWhere<P extends BindAddress>(
  addresses: Map<string, P>,
  shouldDelete: (key: string) => boolean,
): BindAddress[] {
  const deleted = [...addresses].filter(([key]) => shouldDelete(key))
  for (const [key] of deleted) addresses.delete(key)
  return deleted.map(([, address]) => address)
}
