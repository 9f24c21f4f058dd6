import { unreachable } from '../base/assert.ts'
import { MeshError } from '../base/mesh-error.ts'
import type { Entry, HardState } from '../raft/types.ts'
import type { WalRecord } from './wal-record.ts'

/** Identifies a durable snapshot by its last entry. */
export interface SnapshotMarker {
  readonly index: number
  readonly term: number
}

/** The state that the WAL describes, without the entries that were overwritten. */
export interface RecoveredLog {
  readonly hardState: HardState | null
  /** Contiguous entries, starting wherever the oldest segment starts. */
  readonly entries: readonly Entry[]
  /** The markers of all durable snapshots, oldest first. */
  readonly markers: readonly SnapshotMarker[]
}

/** Rebuilds the Raft log and hard state from WAL records, in the order they were written. */
export class WalReplay {
  #hardState: HardState | null = null
  #entries: Entry[] = []
  readonly #markers: SnapshotMarker[] = []

  /** Replays the next record. Returns false if the record would leave a gap in the log. */
  add(record: WalRecord): boolean {
    switch (record.kind) {
      case 'entry':
        return this.#addEntry(record.entry)
      case 'hard-state':
        this.#hardState = record.hardState
        return true
      case 'snapshot-marker':
        this.#addMarker({ index: record.index, term: record.term })
        return true
      default:
        return unreachable(record)
    }
  }

  result(): RecoveredLog {
    return { hardState: this.#hardState, entries: this.#entries, markers: this.#markers }
  }

  #addEntry(entry: Entry): boolean {
    const first = this.#entries[0]
    if (first !== undefined && entry.index > first.index + this.#entries.length) return false
    if (first !== undefined) this.#entries.length = Math.max(0, entry.index - first.index)
    this.#entries.push(entry)
    return true
  }

  /**
   * Records a snapshot marker, and drops the entries if the snapshot replaces them. A snapshot that
   * does not match the entries came from a leader, and replaces them all. A snapshot before the
   * oldest entry is a local one, whose entry was removed with an older segment.
   */
  #addMarker(marker: SnapshotMarker): void {
    const first = this.#entries[0]?.index ?? 0
    const isLocal =
      marker.index < first || this.#entries[marker.index - first]?.term === marker.term
    const isRepeated = this.#markers.at(-1)?.index === marker.index
    if (!isLocal && !isRepeated) this.#entries = []
    if (!isRepeated) this.#markers.push(marker)
  }
}

/** Creates a `storage/corrupt` error with the hint for a manager that has lost data. */
export function corruptionError(path: string, offset: number, what: string): MeshError {
  const hint =
    'the disk lost or changed data: remove this node from the cluster, empty its data directory and join again'
  return new MeshError({ code: 'storage/corrupt', path, offset, what, hint })
}
