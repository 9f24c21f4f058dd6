import { sleep } from '#mesh/base/clock.ts'
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { planGrants, type DerivePassword } from '#model/backup/planning/grants.ts'
import { repositoryKind } from '#model/backup/repository.ts'
import { runRecordPrefix, type RunRecord } from '#model/backup/run-record.ts'
import type { ClusterView } from '#model/observed.ts'
import { splitIntoBatches } from '#model/transactions.ts'
import { decodeRunRecord } from '#wire/backup-record.ts'
import { ClockStepMeter } from '../leader/clock-step-meter.ts'
import { whileLeader, type LeaderTerm, type WhileLeaderDeps } from '../leader/while-leader.ts'
import { idleUntilMs, planBackups } from './planning/plan.ts'

/** What the loop needs of the daemon. */
export interface BackupLoopDeps extends WhileLeaderDeps {
  readonly node: WhileLeaderDeps['node'] & Pick<MeshNode, 'self' | 'propose' | 'watchRecords'>
  readonly view: () => ClusterView
  readonly derivePassword: DerivePassword
  readonly random: Random
}

const spec = {
  name: 'backups',
  kinds: (kind: string) => kind === 'volume' || kind.startsWith('backup-'),
  // Backups become due with time. They start at the next resync.
  resyncMs: 2000,
  minIntervalMs: 100,
}

/** The pause after a plan. It grows with the repositories, which report one by one, and which each plan reads. */
const pause = { perRepositoryMs: 2, maxMs: 1000 }

/** Starts backups and trial restores, and stores their results, whenever this node leads. */
export const manageBackups = (deps: BackupLoopDeps): Disposable =>
  whileLeader(spec, deps, (term) => new BackupLoop(term, deps))

const recordId = (node: NodeId, key: string): string => `${node} ${key}`

/**
 * Collects the nodes' reports of backup runs, and commits the backup plans, during one Raft term.
 */
class BackupLoop {
  readonly #deps: BackupLoopDeps
  readonly #records = new Map<string, RunRecord>()
  readonly #clockSteps: ClockStepMeter
  #leadsSinceMs: number | null = null
  /** The catalog that has needed no change, and until when that holds. A plan reads every volume. */
  #idle = { index: -1, untilMs: 0 }

  constructor({ controller, scope }: LeaderTerm, deps: BackupLoopDeps) {
    this.#deps = deps
    this.#clockSteps = new ClockStepMeter(deps.clock)
    const stopWatching = deps.node.watchRecords((records) => {
      for (const { node, key, value } of records) {
        if (!key.startsWith(runRecordPrefix)) continue
        const record = decodeRunRecord(value)
        if (record === null) this.#records.delete(recordId(node, key))
        else this.#records.set(recordId(node, key), record)
        void controller.run()
      }
    })
    scope.defer(stopWatching)
  }

  async pass(signal: AbortSignal): Promise<void> {
    const { node, view, clock, random, derivePassword } = this.#deps
    const { catalog, observed } = view()
    const nowMs = clock.nowMs()
    const wasClockSet = this.#clockSteps.take(nowMs) !== 0
    if (wasClockSet || this.#leadsSinceMs === null) this.#leadsSinceMs = nowMs
    else if (catalog.index === this.#idle.index && nowMs < this.#idle.untilMs) return

    const transactions = [
      ...splitIntoBatches(planGrants(catalog, derivePassword)),
      ...planBackups({
        catalog,
        leader: node.self,
        nowMs,
        leadsSinceMs: this.#leadsSinceMs,
        recordOf: (from, key) => this.#records.get(recordId(from, key)),
        hasRecordsOf: (from) => observed.nodes.has(from),
        newRunId: () => generateId(random),
      }),
    ]
    const untilMs = transactions.length === 0 ? idleUntilMs(catalog, nowMs) : nowMs
    this.#idle = { index: catalog.index, untilMs }

    for (const changes of transactions) {
      if (signal.aborted) return
      // A nearly full disk must neither end the backups nor leave a volume held.
      const result = await node.propose(changes, { isEssential: true })
      if (result.kind === 'refused') throw new MeshError({ code: result.refusal.code })
    }

    const pauseMs = Math.min(
      pause.maxMs,
      catalog.list(repositoryKind).length * pause.perRepositoryMs,
    )
    if (pauseMs > spec.minIntervalMs) await sleep(clock, pauseMs, signal)
  }
}
