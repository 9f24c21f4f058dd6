import type { Clock } from '#mesh/base/clock.ts'
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import type { Log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { planGrants, type DerivePassword } from '#model/backup/planning/grants.ts'
import { planBackups } from '#model/backup/planning/plan.ts'
import { runRecordPrefix, type RunRecord } from '#model/backup/run-record.ts'
import { SerialLoop } from '#platform/runtime/serial-loop.ts'
import { decodeRunRecord } from '#wire/backup-record.ts'

/** What the loop needs of the daemon. */
export interface BackupLoopDeps {
  readonly node: Pick<
    MeshNode,
    'self' | 'propose' | 'barrier' | 'watchLeader' | 'watchCatalog' | 'watchRecords'
  >
  readonly catalog: () => CatalogReader
  readonly derivePassword: DerivePassword
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
}

const minPassIntervalMs = 100
/** Backups become due with time. They start at the next of these passes. */
const resyncPeriodMs = 2000

/** Starts backups and trial restores, and stores their results, whenever this node leads. */
export function manageBackups(deps: BackupLoopDeps): Disposable {
  let current: { readonly term: number; readonly loop: BackupLoop } | null = null
  const stopWatching = deps.node.watchLeader(({ isSelf, term }) => {
    if (isSelf && current?.term === term) return
    current?.loop.stop()
    current = isSelf ? { term, loop: new BackupLoop(deps) } : null
  })
  return {
    [Symbol.dispose]: () => {
      stopWatching()
      current?.loop.stop()
    },
  }
}

const recordId = (node: NodeId, key: string): string => `${node} ${key}`

/** The work of one Raft term. */
class BackupLoop {
  readonly #deps: BackupLoopDeps
  readonly #passes: SerialLoop
  readonly #stops: readonly (() => void)[]
  readonly #records = new Map<string, RunRecord>()
  /** Whether the local catalog is known to include all writes of the leaders so far. */
  #isCurrent = false
  #isStopped = false

  constructor(deps: BackupLoopDeps) {
    this.#deps = deps
    this.#passes = new SerialLoop(deps.clock, minPassIntervalMs, () =>
      this.#pass().catch((error: unknown) => {
        if (!(error instanceof MeshError)) throw error
        this.#isCurrent = false
        deps.log.debug({ fault: error.fault }, 'cannot store the state of backups')
      }),
    )
    const schedule = (): void => void this.#passes.run()
    this.#stops = [
      deps.clock.every(resyncPeriodMs, schedule),
      deps.node.watchCatalog(({ upserts, removals }) => {
        const kinds = [...upserts, ...removals].map(({ kind }) => kind)
        if (kinds.some((kind) => kind === 'volume' || kind.startsWith('backup-'))) schedule()
      }),
      deps.node.watchRecords((records) => {
        for (const { node, key, value } of records) {
          if (!key.startsWith(runRecordPrefix)) continue
          const record = decodeRunRecord(value)
          if (record === null) this.#records.delete(recordId(node, key))
          else this.#records.set(recordId(node, key), record)
          schedule()
        }
      }),
    ]
  }

  stop(): void {
    this.#isStopped = true
    for (const stop of this.#stops) stop()
  }

  async #pass(): Promise<void> {
    const { node, clock, random, derivePassword } = this.#deps
    if (!this.#isCurrent && !this.#isStopped) await node.barrier()
    this.#isCurrent = true
    const catalog = this.#deps.catalog()
    const transactions = [
      ...planGrants(catalog, derivePassword).map((change) => [change]),
      ...planBackups({
        catalog,
        leader: node.self,
        nowMs: clock.nowMs(),
        recordOf: (from, key) => this.#records.get(recordId(from, key)),
        newRunId: () => generateId(random),
      }),
    ]
    for (const changes of transactions) {
      if (this.#isStopped) return
      // A nearly full disk must neither end the backups nor leave a volume held.
      const result = await node.propose(changes, { isEssential: true })
      if (result.kind === 'refused') throw new MeshError({ code: result.refusal.code })
    }
  }
}
