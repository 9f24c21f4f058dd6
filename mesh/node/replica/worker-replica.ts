import type { Disk } from '../../base/disk.ts'
import type { NodeId } from '../../base/ids.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { MeshPolicy } from '../../catalog/policy.ts'
import type { ApplyResult, CatalogDelta, CatalogReader } from '../../catalog/types.ts'
import type { MemberRegistry } from '../member-registry.ts'
import type { LeaderView } from '../mesh-node.ts'
import { CatalogCache } from './catalog-cache.ts'
import { CatalogFollower, type CatalogFollowerDeps } from './catalog-follower.ts'
import type { CatalogSource } from './catalog-source.ts'

export interface WorkerReplicaDeps extends Omit<CatalogFollowerDeps, 'managers'> {
  readonly registry: MemberRegistry
  readonly disk: Disk
  readonly policy: Pick<MeshPolicy, 'unsavedKinds'>
}

/**
 * A worker's read-only `CatalogSource`: a `CatalogFollower` whose state is cached on disk. Writes
 * and barriers reject with `raft/not-a-manager`.
 */
export class WorkerReplica implements CatalogSource {
  readonly follower: CatalogFollower
  readonly #cache: CatalogCache
  readonly #stopSaving: () => void

  /** @param saved - The catalog of the node's previous run or role. */
  constructor(deps: WorkerReplicaDeps, saved: CatalogDelta | null) {
    const managers = (): NodeId[] =>
      deps.registry.members.filter(({ role }) => role === 'manager').map(({ node }) => node)
    this.follower = new CatalogFollower({ ...deps, managers }, saved)
    const snapshot = (): CatalogDelta => {
      const all = this.follower.snapshot()
      const upserts = all.upserts.filter(({ kind }) => !deps.policy.unsavedKinds.includes(kind))
      return { ...all, upserts }
    }
    this.#cache = new CatalogCache({ ...deps, snapshot })
    this.#stopSaving = this.follower.watchCatalog(({ index, upserts, removals }) => {
      if (index > 0 && upserts.length + removals.length > 0) this.#cache.scheduleSave()
    })
  }

  catalog(): CatalogReader {
    return this.follower.catalog()
  }

  watchCatalog(listener: (delta: CatalogDelta) => void): () => void {
    return this.follower.watchCatalog(listener)
  }

  propose(): Promise<ApplyResult> {
    return Promise.reject(new MeshError({ code: 'raft/not-a-manager' }))
  }

  barrier(): Promise<void> {
    return Promise.reject(new MeshError({ code: 'raft/not-a-manager' }))
  }

  leader(): LeaderView {
    return unknownLeader
  }

  watchLeader(listener: (view: LeaderView) => void): () => void {
    listener(unknownLeader)
    return () => {}
  }

  transferLeadership(): Promise<void> {
    return Promise.resolve()
  }

  async stop(): Promise<void> {
    this.follower.stop()
    this.#stopSaving()
    await this.#cache.stop()
  }
}

const unknownLeader: LeaderView = { leader: null, isSelf: false, term: 0 }
