/** Fixtures for the tests of `RaftStorage`. */
import type { Disk } from '#mesh/base/disk.ts'
import { silentLog, type Log } from '#mesh/base/log.ts'
import type { ConfState, Entry, HardState, Snapshot } from '#mesh/raft/types.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'

/** A configuration with one voter. */
export const confState: ConfState = {
  voters: [1],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
}

/** Creates a normal entry. */
export const entry = (index: number, term = 1, text = `e${index}`): Entry => ({
  term,
  index,
  kind: 'normal',
  data: Buffer.from(text),
})
/** Creates the entries `from` to `to`, inclusive. */
export const entries = (from: number, to: number, term = 1): Entry[] =>
  Array.from({ length: to - from + 1 }, (_, at) => entry(from + at, term))
/** Creates a snapshot whose data names its index. */
export const snapshotAt = (index: number, term = 1): Snapshot => ({
  meta: { index, term, confState },
  data: Buffer.from(`state at ${index}`),
})

/** Opens the storage on `disk`. */
export const open = (
  disk: Disk,
  segmentBytes?: number,
  log: Log = silentLog,
): Promise<RaftStorage> =>
  RaftStorage.open({ disk, log, ...(segmentBytes === undefined ? {} : { segmentBytes }) })

/** Saves a Ready whose omitted fields are empty. It syncs by default. */
export const save = (
  storage: RaftStorage,
  ready: { entries?: Entry[]; hardState?: HardState; snapshot?: Snapshot; mustSync?: boolean },
): Promise<void> =>
  storage.save({
    entries: ready.entries ?? [],
    hardState: ready.hardState ?? null,
    snapshot: ready.snapshot ?? null,
    mustSync: ready.mustSync ?? true,
  })

/** Returns the data of all retained entries as text. */
export function textsOf(storage: RaftStorage): string[] {
  const stored = storage.entries(storage.firstIndex(), storage.lastIndex() + 1, Infinity)
  return typeof stored === 'string' ? [] : stored.map(({ data }) => Buffer.from(data).toString())
}
