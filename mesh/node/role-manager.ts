import type { NodeId, NodeRole } from '../base/ids.ts'
import type { MeshError } from '../base/mesh-error.ts'
import { withTrustedRoots, type NodeIdentity } from '../identity/node-identity.ts'
import type { RaftId } from '../raft/types.ts'
import type { RenewalIssued } from '../wire/renewal-message.ts'
import {
  clearRaftLog,
  loadRaftIncarnation,
  saveRaftIncarnation,
} from './consensus/raft-incarnation.ts'
import { saveIdentity } from './node-state.ts'
import { ActiveSource } from './replica/catalog-source.ts'
import { loadCatalogCache, removeCatalogCache } from './replica/catalog-cache.ts'
import {
  openManagerRuntime,
  openWorkerRuntime,
  type RoleRuntime,
  type RoleRuntimeDeps,
} from './role-runtime.ts'

const catchUpCheckMs = 100

/**
 * Holds this node's identity, and runs the `RoleRuntime` for its role.
 *
 * A promoted worker keeps serving as a worker until its Raft log has caught up. A demoted manager
 * starts its worker replica from its last catalog.
 */
export class RoleManager {
  readonly source: ActiveSource
  readonly #deps: RoleRuntimeDeps
  readonly #identityListeners: ((identity: NodeIdentity) => void)[] = []
  #identity: NodeIdentity
  #runtime: RoleRuntime
  /** The manager runtime of a promotion, while it catches up. */
  #pending: RoleRuntime | null = null
  #stopWaiting: () => void = () => {}
  #changing: Promise<void> = Promise.resolve()
  #isStopped = false

  private constructor(deps: RoleRuntimeDeps, identity: NodeIdentity, runtime: RoleRuntime) {
    this.#deps = deps
    this.#identity = identity
    this.#runtime = runtime
    this.source = new ActiveSource(runtime.source)
  }

  static async open(deps: RoleRuntimeDeps, identity: NodeIdentity): Promise<RoleManager> {
    if (identity.role === 'manager') {
      const incarnation = await loadRaftIncarnation(deps.disk)
      return new RoleManager(deps, identity, await openManagerRuntime(deps, incarnation))
    }
    // A crash may have interrupted a demotion.
    await clearRaftLog(deps.disk)
    const saved = await loadCatalogCache(deps.disk, deps.log)
    return new RoleManager(deps, identity, openWorkerRuntime(deps, saved))
  }

  get identity(): NodeIdentity {
    return this.#identity
  }

  /** The role that is running. The certificate may briefly state the next one. */
  get role(): NodeRole {
    return this.#runtime.role
  }

  /** The role that is running or catching up. A failed promotion leaves it behind the certificate. */
  get startedRole(): NodeRole {
    return (this.#pending ?? this.#runtime).role
  }

  /** The Raft id that is running or catching up, or zero on a worker. */
  get startedRaftId(): RaftId {
    return (this.#pending ?? this.#runtime).raftId
  }

  get isConnected(): boolean {
    return this.#runtime.isConnected()
  }

  get isCurrent(): boolean {
    return this.#runtime.isCurrent()
  }

  get isVoter(): boolean {
    return this.voters()?.includes(this.#deps.self) === true
  }

  voters(): readonly NodeId[] | null {
    return this.#runtime.voters()
  }

  stallError(): MeshError | null {
    return this.#runtime.stallError()
  }

  memberIdsOf(node: NodeId): readonly RaftId[] {
    return this.#runtime.memberIdsOf(node)
  }

  /** Calls `listener` after each change of the identity has been saved. */
  onIdentity(listener: (identity: NodeIdentity) => void): void {
    this.#identityListeners.push(listener)
  }

  /**
   * Adopts a renewed certificate, and switches to the role that it states. Changes are serialised.
   */
  applyRenewal(reply: RenewalIssued): Promise<void> {
    return this.#enqueue(() => this.#applyRenewal(reply))
  }

  /** Replaces the trusted roots. */
  trustRoots(rootsPem: readonly string[]): Promise<void> {
    return this.#enqueue(() => this.#setIdentity(withTrustedRoots(this.#identity, rootsPem)))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#changing
    await this.#cancelPending()
    await this.#runtime.stop()
  }

  /** Runs `change` after all earlier ones, unless the node has stopped by then. */
  #enqueue(change: () => Promise<void>): Promise<void> {
    const done = this.#changing.then(() => (this.#isStopped ? undefined : change()))
    this.#changing = done.catch(() => {})
    return done
  }

  async #applyRenewal(reply: RenewalIssued): Promise<void> {
    const { role, raftId, certificatePem, caCertificatesPem } = reply
    const trusting = withTrustedRoots(this.#identity, caCertificatesPem)
    const identity = { ...trusting, role, certificatePem }
    const isNewManager = role === 'manager' && this.startedRaftId !== raftId
    if (isNewManager) return this.#becomeManager(identity, raftId)
    // The identity cannot be saved before the disk returns, and a worker's feed needs none.
    if (role === 'worker' && this.stallError() !== null) await this.#switchToWorker()
    await this.#setIdentity(identity)
    if (role === 'worker') await this.#stopManaging()
  }

  /**
   * Starts a promotion: opens a manager runtime, which takes over once it has caught up. The new
   * Raft id is saved first, so that the state of the log is never attributed to the previous id.
   */
  async #becomeManager(identity: NodeIdentity, raftId: RaftId): Promise<void> {
    const { disk, log, clock } = this.#deps
    const incarnation = { raftId, hasLog: false }
    await saveRaftIncarnation(disk, incarnation)
    await this.#stopManaging()
    await this.#setIdentity(identity)
    log.info({}, 'promoted: catching up with the other managers')
    const pending = await openManagerRuntime(this.#deps, incarnation)
    this.#pending = pending
    this.#stopWaiting = clock.every(catchUpCheckMs, () => {
      if (this.#hasCaughtUp(pending)) this.#activate(pending)
    })
  }

  async #setIdentity(identity: NodeIdentity): Promise<void> {
    await saveIdentity(this.#deps.disk, identity)
    this.#identity = identity
    for (const listener of this.#identityListeners) listener(identity)
  }

  /** Switches to the worker runtime if this node is a manager, and deletes the Raft log. */
  async #stopManaging(): Promise<void> {
    await this.#switchToWorker()
    await clearRaftLog(this.#deps.disk)
  }

  async #switchToWorker(): Promise<void> {
    const { policy, self, log } = this.#deps
    await this.#cancelPending()
    if (this.#runtime.role === 'manager') {
      const catalog = this.source.catalog()
      const upserts = policy.project(catalog, self)
      const saved = { index: catalog.index, reset: true, upserts, removals: [] }
      const former = this.#runtime
      this.#runtime = openWorkerRuntime(this.#deps, saved)
      this.source.switchTo(this.#runtime.source)
      await former.stop()
      log.info({}, 'this node is a worker now')
    }
  }

  /**
   * Whether the manager runtime of a promotion may take over. Watchers must never go back to an
   * older catalog, or to one in which this node is not a manager.
   */
  #hasCaughtUp(pending: RoleRuntime): boolean {
    const { policy, self } = this.#deps
    const catalog = pending.source.catalog()
    const isNewEnough = catalog.index >= this.source.catalog().index
    return isNewEnough && pending.isConnected() && policy.roleOf(catalog, self) === 'manager'
  }

  #activate(pending: RoleRuntime): void {
    this.#stopWaiting()
    const former = this.#runtime
    this.#runtime = pending
    this.#pending = null
    this.source.switchTo(pending.source)
    this.#deps.log.info({}, 'this node is a manager now')
    // The Raft log replaces the cache. A stale cache must not reappear after a later demotion.
    void former.stop().then(() => removeCatalogCache(this.#deps.disk))
  }

  async #cancelPending(): Promise<void> {
    this.#stopWaiting()
    const pending = this.#pending
    this.#pending = null
    await pending?.stop()
  }
}
