// Decides when a lock in a repository has lost its owner. Without its lock, a prune could delete data that a
// backup beside it uses, so a lock is removed only once its owner can no longer write.
//
// Only managers write to a target: a worker's restic goes through a proxy. Each writer holds a lease, which
// its manager renews while a linearizable read shows that the cluster does not count it as down. So a manager
// has no writer if it says so, or if it has been down for longer than a lease.
//
// A lock names only its host. So restic runs under a host name that begins with the ids of the cluster and the
// node, which still tells the owner after the node was removed.
import { hostname } from 'node:os'
import QuickLRU from 'quick-lru'
import type { NodeId } from '#mesh/base/ids.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { nodeById, nodesOf, type NodeView } from '#model/node.ts'
import { withDeadline } from '#platform/runtime/deadline.ts'
import type { NodeStreams } from '../streams/node-streams.ts'
import type { Repository } from './repository.ts'
import { interruption } from './restic-errors.ts'

/** A lock as restic describes it. A worker can write any values into its own locks. */
export interface ResticLock {
  /** The name of the lock's file: 64 hexadecimal digits. */
  readonly name: string
  readonly hostname: string
  readonly timeMs: number
  readonly isExclusive: boolean
}

/** The locks of one repository, as restic reaches them. */
export interface LockFiles {
  readonly list: () => Promise<readonly ResticLock[]>
  /** Runs `restic unlock`, which takes every lock with this host's name for stale. */
  readonly unlock: () => Promise<unknown>
}

/** The permission to write to a repository. Dispose of it only when the writer has ended. */
export interface WriteLease extends Disposable {
  /** Aborts when the writer must end. */
  readonly signal: AbortSignal
}

interface RepositoryLocksDeps extends DriverDeps {
  readonly node: Pick<MeshNode, 'self' | 'clusterId' | 'barrier'>
  readonly streams: Pick<NodeStreams, 'serve' | 'open'>
  readonly catalog: () => CatalogReader
  /** Deletes exactly these locks. restic has no command for that. */
  readonly removeLocks: (repository: Repository, names: readonly string[]) => Promise<void>
}

/** The stream service that accepts if this node has no writer of the parameter `repository`. */
const idleService = 'backup-idle'

/**
 * How long a write lease lasts without a renewal. It outlasts an election, and ten seconds of
 * silence.
 */
const leaseMs = 20_000
const renewIntervalMs = 2000
/** A writer that does not need its daemon to reach the target is killed if the daemon pauses for this long. */
export const maxDaemonPauseMs = 10_000
/**
 * How long a manager must be down before its writers have certainly ended: a lease, a pause of the
 * daemon, and the time that a killed program needs to end.
 */
const fenceMs = leaseMs + maxDaemonPauseMs + 5000
const askTimeoutMs = 5000
/**
 * Age after which any lock is stale, by restic's own rule. A running restic replaces its lock every
 * five minutes.
 */
const staleMs = 30 * 60_000

const keyOf = ({ address, name }: Repository): string => `${address} ${name}`

/** The start of the host names of a cluster's restics. `nodeTagOf` follows it. */
const clusterTagOf = (clusterId: string): string => `meshd-${clusterId.slice(0, 8)}-`
const nodeTagOf = (id: NodeId): string => id.slice(0, 8)
/** Longest host name: `HOST_NAME_MAX` of Linux. */
const maxHostnameBytes = 64

/** The leases of this daemon's writers, and the removal of the locks that other writers have left. */
export class RepositoryLocks implements Disposable {
  /** The host name for this node's restic. It ends with the machine's name, whose domain a resolver may search. */
  readonly hostname: string
  readonly #deps: RepositoryLocksDeps
  readonly #service: Disposable
  readonly #writers = new Map<WriteLease, string>()
  /** The removals of abandoned locks that are in progress, by repository. */
  readonly #clearing = new Map<string, Promise<unknown>>()
  /** By id and version of a node that is down or removed: when this daemon first saw that version. */
  readonly #downSinceMs = new QuickLRU<string, number>({ maxSize: 64 })

  constructor(deps: RepositoryLocksDeps) {
    this.#deps = deps
    const name = `${clusterTagOf(deps.node.clusterId)}${nodeTagOf(deps.node.self)}-${hostname()}`
    this.hostname = name.slice(0, maxHostnameBytes)
    this.#service = deps.streams.serve(idleService, async ({ peer, params }) => {
      if (nodeById(deps.catalog(), peer)?.role !== 'manager') {
        throw new Error('the calling node is not a manager')
      }
      if (this.#hasWriter(params['repository'])) throw new Error('it uses the repository')
      return (stream) => void stream.resume().end(() => stream.destroy())
    })
  }

  [Symbol.dispose](): void {
    this.#service[Symbol.dispose]()
  }

  /**
   * Takes a lease for a writer that is about to start.
   *
   * @throws MeshError `backup/interrupted` if this manager is cut off.
   */
  async lease(repository: Repository): Promise<WriteLease> {
    const { node, catalog, clock } = this.#deps
    const ended = new AbortController()
    const end = (): void => ended.abort(interruption('the manager is cut off from the cluster'))
    let cancelExpiry: (() => void) | undefined

    const renew = async (): Promise<void> => {
      // Other nodes count real time, so a pause of this process must not extend the lease.
      const endMs = clock.monotonicMs() + leaseMs
      await node.barrier()
      const self = nodeById(catalog(), node.self)
      if (self?.role !== 'manager' || self.state === 'down') end()
      if (ended.signal.aborted) return
      cancelExpiry?.()
      cancelExpiry = clock.after(endMs - clock.monotonicMs(), end)
    }

    await this.#clearing.get(keyOf(repository))?.catch(() => {})
    const stopRenewing = clock.every(renewIntervalMs, () => void renew().catch(() => {}))
    const lease: WriteLease = {
      signal: ended.signal,
      [Symbol.dispose]: () => {
        for (const stop of [stopRenewing, cancelExpiry, end]) stop?.()
        this.#writers.delete(lease)
      },
    }
    this.#writers.set(lease, keyOf(repository))

    await renew().catch(end)
    if (ended.signal.aborted) lease[Symbol.dispose]()
    ended.signal.throwIfAborted()
    return lease
  }

  /**
   * Removes the locks whose owners have ended, and leaves the other locks without waiting.
   *
   * @throws The error of `files`.
   */
  async clear(repository: Repository, files: LockFiles): Promise<void> {
    const key = keyOf(repository)
    // The list comes first. A writer that starts after the questions has no lock in it.
    const locks = await files.list()
    if (locks.length === 0 || this.#hasWriter(key)) return
    await this.#clearing.getOrInsertComputed(key, () =>
      this.#clear(repository, locks, files).finally(() => this.#clearing.delete(key)),
    )
  }

  async #clear(repository: Repository, locks: readonly ResticLock[], files: LockFiles) {
    const { node, catalog, clock, log, removeLocks } = this.#deps
    const readAtMs = clock.monotonicMs()
    await node.barrier().catch(() => {
      throw interruption('the manager is cut off from the cluster')
    })

    // Make sure that no other node still writes to the repository.
    const nodes = nodesOf(catalog())
    const prefix = clusterTagOf(node.clusterId)
    // A daemon that is not root cannot give its restic another host name.
    const isOwner = (owner: NodeView, { hostname: name }: ResticLock): boolean =>
      name.startsWith(prefix + nodeTagOf(owner.id)) || name === owner.hostname
    // The owner of an exclusive lock may have been demoted meanwhile.
    const mayWrite = (other: NodeView): boolean =>
      other.id !== node.self &&
      (other.role === 'manager' || locks.some((it) => it.isExclusive && isOwner(other, it)))
    const others = nodes.filter(mayWrite)
    const answers = others.map((other) => this.#isIdle(other, keyOf(repository), readAtMs))
    const isFenced = (await Promise.all(answers)).every(Boolean)

    const isCovered = (lock: ResticLock): boolean => {
      if (lock.hostname === hostname() || nodes.some((it) => isOwner(it, lock))) return true
      // The lock of another host belongs to a person or to another cluster, which hold no lease.
      if (!lock.hostname.startsWith(prefix)) return false
      // A removed node cannot be asked, and its last lease may still run.
      return readAtMs - this.#downSince(lock.hostname) >= fenceMs
    }
    const names = locks
      .filter((it) => (isCovered(it) && isFenced) || clock.nowMs() - it.timeMs > staleMs)
      .map(({ name }) => name)
    if (names.length === 0) return

    log.info({ repository: repository.name, count: names.length }, 'removing abandoned locks')
    // A manager without rclone still removes what restic takes for stale.
    await removeLocks(repository, names).catch(() => isFenced && files.unlock())
  }

  /**
   * Whether a node has no writer of the repository: it says so, or has been down for longer than
   * `fenceMs`.
   *
   * @param readAtMs - The catalog is at least as new as this time.
   */
  async #isIdle({ id, state }: NodeView, repository: string, readAtMs: number): Promise<boolean> {
    const { streams, clock } = this.#deps
    if (state === 'down' && readAtMs - this.#downSince(id) >= fenceMs) return true
    const ask = (signal: AbortSignal) => streams.open(id, idleService, { repository }, signal)
    return withDeadline(clock, askTimeoutMs, ask).then(
      (stream) => Boolean(stream.destroy()),
      () => false,
    )
  }

  /**
   * Returns when this daemon first saw the current version of a node that is down or removed. A
   * node that was up in between has another version, and may have renewed its leases.
   */
  #downSince(id: string): number {
    const key = `${id} ${this.#deps.catalog().get('node', id)?.version}`
    if (!this.#downSinceMs.has(key)) this.#downSinceMs.set(key, this.#deps.clock.monotonicMs())
    return this.#downSinceMs.get(key) ?? Infinity
  }

  #hasWriter(key: string | undefined): boolean {
    return [...this.#writers.values()].includes(key ?? '')
  }
}
