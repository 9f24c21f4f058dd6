// The nodes' part of a backup with the method `stop`, as `src/node/backup/run` does it, without data.
import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { Random } from '#mesh/base/random.ts'
import { repositoriesOf, type BackupRepository } from '#model/backup/repository.ts'
import { runRecordKey, type RunRecord } from '#model/backup/run-record.ts'
import { toJson } from '#model/catalog-object.ts'
import type { ClusterView } from '#model/observed.ts'
import { isHeld, volumeById } from '#model/volumes/volume.ts'
import type { FaultyEngine } from './faulty-engine.ts'

interface SimulatedBackupsDeps {
  readonly id: NodeId
  readonly engine: FaultyEngine
  readonly view: () => ClusterView
  /** Its timers stop when the daemon crashes. */
  readonly clock: Clock
  readonly random: Random
  readonly publish: (key: string, value: Json | null) => void
}

const periodMs = 500
const maxStopWaitMs = 30_000

/** Performs the runs that the catalog assigns to one daemon, and withdraws the records of ended ones. */
export function performBackups(deps: SimulatedBackupsDeps): void {
  const { id, view, clock, publish } = deps
  /** The keys of the records of the runs that this daemon has begun. */
  const started = new Set<string>()
  clock.every(periodMs, () => {
    const wanted = new Map(
      repositoriesOf(view().catalog).flatMap((repository) =>
        repository.Run?.Node === id ? [[runRecordKey(repository.Run, repository), repository]] : [],
      ),
    )
    for (const key of started.difference(wanted)) {
      started.delete(key)
      publish(key, null)
    }
    for (const [key, repository] of wanted) {
      if (started.has(key)) continue
      started.add(key)
      const report = (record: RunRecord): void => {
        if (started.has(key)) publish(key, toJson(record))
      }
      void perform(deps, repository, report).then(report)
    }
  })
}

async function perform(
  { view, engine, clock, random }: SimulatedBackupsDeps,
  { Run, Volume }: BackupRepository,
  report: (record: RunRecord) => void,
): Promise<RunRecord> {
  if (Run?.Action === 'verify' || Run?.Pruning) return { Result: 'succeeded' }
  const isStopped = (): boolean => {
    if (Volume === undefined) return true
    const volume = volumeById(view().catalog, Volume.ID)
    return volume !== undefined && isHeld(volume) && !engine.disk.isInUse(volume.name)
  }
  if (Volume !== undefined) report({ Result: 'needs-stop' })
  for (let waitedMs = 0; !isStopped(); waitedMs += periodMs) {
    if (waitedMs >= maxStopWaitMs) return { Result: 'failed', Error: 'the tasks did not stop' }
    await sleep(clock, periodMs)
  }
  await sleep(clock, random.below(2000))
  if (!isStopped()) return { Result: 'failed', Error: 'a task was started during the copy' }
  const ID = random
    .below(2 ** 32)
    .toString(16)
    .padStart(8, '0')
  return { Result: 'stored', ID, AtMs: clock.nowMs() }
}
