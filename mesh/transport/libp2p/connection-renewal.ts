import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import { Poller } from '../../base/poller.ts'

const checkMs = 1000
/**
 * Interval of the certificate check while no connection waits for a replacement. It can be long,
 * because a certificate counts as expiring long before it ends.
 */
const idleCheckMs = 10_000
/**
 * Checks after which the node with the larger id also dials a replacement. The node with the
 * smaller id dials at once.
 */
const fallbackDialAfterChecks = 3
/** After this many checks without a replacement, invalid connections are closed. */
const closeAfterChecks = 20
/** The time that requests in flight on a retired connection have to finish. */
const drainMs = 3000

/**
 * The state of the certificates of an open connection. `expiring`: still accepted, but due for
 * replacement. `invalid`: a new handshake would reject it.
 */
export type CertState = 'valid' | 'expiring' | 'invalid'

export interface ConnectionRenewalDeps<Connection> {
  readonly self: NodeId
  readonly clock: Clock
  /** Returns all open connections by node. */
  readonly connections: () => ReadonlyMap<NodeId, readonly Connection[]>
  readonly certState: (connection: Connection) => CertState
  /** Opens an additional connection to a connected node. */
  readonly dial: (node: NodeId) => Promise<unknown>
  /** Stops using the connection for new streams. */
  readonly retire: (connection: Connection, node: NodeId) => void
  readonly close: (connection: Connection, node: NodeId) => void
}

/**
 * Replaces connections whose certificates are expiring or no longer trusted. The new connection is
 * opened before the old one is closed.
 */
export class ConnectionRenewal<Connection extends object> {
  readonly #deps: ConnectionRenewalDeps<Connection>
  #checks: Poller | null = null
  /** For each node, the number of consecutive checks that found no valid connection. */
  readonly #waited = new Map<NodeId, number>()
  readonly #dialing = new Set<NodeId>()
  readonly #retired = new WeakSet<Connection>()

  constructor(deps: ConnectionRenewalDeps<Connection>) {
    this.#deps = deps
  }

  start(): void {
    assert(this.#checks === null, 'start is called only once')
    this.#checks = new Poller(this.#deps.clock, {
      periodMs: checkMs,
      idlePeriodMs: idleCheckMs,
      check: () => this.#check(),
    })
  }

  /**
   * Schedules a check of all connections. Call it when this node's certificate or its trusted roots
   * have changed, or a `certState` has.
   */
  checkSoon(): void {
    this.#checks?.wake()
  }

  stop(): void {
    this.#checks?.stop()
  }

  /**
   * Starts replacing the connections that need it. Returns whether a node waits for a replacement.
   */
  #check(): boolean {
    const connections = this.#deps.connections()
    for (const node of this.#waited.keys()) if (!connections.has(node)) this.#waited.delete(node)
    for (const [node, open] of connections) this.#checkNode(node, open)
    return this.#waited.size > 0
  }

  #checkNode(node: NodeId, connections: readonly Connection[]): void {
    const { certState } = this.#deps
    const old = connections.filter((each) => certState(each) !== 'valid')
    if (old.length < connections.length) {
      this.#waited.delete(node)
      for (const each of old) this.#retire(each, node)
      return
    }
    const waited = (this.#waited.get(node) ?? -1) + 1
    this.#waited.set(node, waited)
    if (waited < closeAfterChecks) return this.#dial(node, waited)
    for (const each of old) if (certState(each) === 'invalid') this.#deps.close(each, node)
  }

  #dial(node: NodeId, waited: number): void {
    const shouldDial = this.#deps.self < node || waited >= fallbackDialAfterChecks
    if (!shouldDial || this.#dialing.has(node)) return
    this.#dialing.add(node)
    void this.#deps.dial(node).finally(() => this.#dialing.delete(node))
  }

  #retire(connection: Connection, node: NodeId): void {
    if (this.#retired.has(connection)) return
    this.#retired.add(connection)
    const { clock, retire, close } = this.#deps
    retire(connection, node)
    clock.after(drainMs, () => close(connection, node))
  }
}
