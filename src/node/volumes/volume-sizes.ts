// Measures this node's volumes in the background, and adds the sizes to their gossiped records.
import type { Clock } from '#mesh/base/clock.ts'
import type { Json } from '#mesh/base/json.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { isKeptFolder, maxUnaskedBytes } from '#model/volumes/kept-folders.ts'
import { runCopyProgram } from '../copy/programs.ts'
import { measureDisk } from './measure-disk.ts'
import { CopyTimes } from './copy-times.ts'
import { dataPathOf, volumePaths } from './volume-files.ts'

/** A volume of this node. */
export interface NamedRecord {
  readonly name: string
  readonly record: VolumeRecord
}

/** What `VolumeSizes` measures with, and where it publishes. */
export interface VolumeSizesDeps {
  /** Returns the bytes on disk of each volume, or null if it cannot be read. It may reject. */
  readonly measure: (
    volumes: readonly NamedRecord[],
    signal: AbortSignal,
  ) => Promise<readonly (number | null)[]>
  /** Returns the used bytes of the file system that has the volume, or null. It may reject. */
  readonly measureFileSystem: (name: string, record: VolumeRecord) => Promise<number | null>
  /** Returns for each volume the time of the last write to each copy, by folder name. It may reject. */
  readonly dateCopies: (
    volumes: readonly NamedRecord[],
    signal: AbortSignal,
  ) => Promise<readonly Record<string, number>[]>
  /** Publishes a record, or withdraws it (null). Returns why it was refused, or null. */
  readonly publish: (key: RecordKey, value: Json | null) => string | null
  /** The size of a volume has changed, so the rest of its record may be out of date. */
  readonly onChange: (name: string) => void
  readonly clock: Clock
}

interface Measured {
  record: VolumeRecord
  sizeBytes: number | null
  /** It had no data in its first record, as the volumes of a new stack, or little before a restore. */
  readonly wasSmall: boolean
  writtenAtMs?: Readonly<Record<string, number>>
  dueMs: number
  /** The time between two measurements. It doubles while the size stays the same. */
  intervalMs: number
  /** The last measurement: when it began, and how full the file system was. */
  last?: { readonly atMs: number; readonly usedBytes: number }
}

/** What one measurement of a volume has found, and its share of the time. */
interface Measurement {
  readonly bytes: number | null
  readonly times: Readonly<Record<string, number>>
  readonly tookMs: number
}

const keyPrefix = 'volume/'
const minPauseMs = 500
const minIntervalMs = 4_000
const maxIdleIntervalMs = 60_000
/** A volume is left alone this many times as long as its measurement took. */
const restFactor = 200
/**
 * Allowance for starting a process on a busy machine. It does not count as the cost of measuring a
 * volume.
 */
const startupMs = 250
/**
 * Pause after the measurement of a kept folder, for each such folder. 500 get one walk in five minutes,
 * because the start of a confined program alone takes 0.1 s of CPU.
 */
const pausePerFolderMs = 600
/** Plain volumes up to this size are measured together, because the start of `du` costs more than its walk. */
const batchLimits = { bytes: 16 * 2 ** 20, volumes: 250 }
const maxRestMs = 6 * 3_600_000
/**
 * An idle volume is not measured while its file system's usage changes by less than `bytes`, for at
 * most `maxMs`.
 */
const quiet = { bytes: 2 ** 20, maxMs: 30 * 60_000 }

/**
 * Adds sizes to the records that a `VolumeKeeper` publishes, and passes them on to the gossip. It
 * runs one measurement at a time.
 */
export class VolumeSizes {
  readonly #deps: VolumeSizesDeps
  readonly #volumes = new Map<RecordKey, Measured>()
  readonly #closed = new AbortController()
  /** When the next measurement begins. It is in the past before `start` and during a measurement. */
  #nextAtMs = -Infinity
  /** No kept folder is measured before this time. */
  #foldersAtMs = -Infinity
  #cancelNext = (): void => {}

  constructor(deps: VolumeSizesDeps) {
    this.#deps = deps
  }

  start(): void {
    this.#nextAtMs = Infinity
    this.#schedule()
  }

  close(): void {
    this.#closed.abort()
    this.#cancelNext()
  }

  /** Publishes the record `volume/NAME` with the last known size. A changed one is measured soon. */
  publish(key: RecordKey, value: Json | null): string | null {
    const record = value as VolumeRecord | null
    const isOthersFolder = isOfFolder(key) && record?.marker === undefined && !record?.folders
    if (record?.exists !== true || record.isShared || record.isOpaque || isOthersFolder) {
      this.#volumes.delete(key)
      return this.#deps.publish(key, value)
    }
    const known = this.#volumes.get(key)
    const isSame = known !== undefined && jsonEqual(known.record.marker, record.marker)
    if (isSame && !jsonEqual(contentOf(known.record), contentOf(record))) {
      known.dueMs = -Infinity
      delete known.last
    }
    const fresh = {
      record,
      sizeBytes: null,
      wasSmall: !record.hasData || (known !== undefined && isSmall(known)),
      dueMs: -Infinity,
      intervalMs: minIntervalMs,
    }
    const volume = isSame ? Object.assign(known, { record }) : fresh
    this.#volumes.set(key, volume)
    this.#schedule(this.#dueMsOf([key, volume]))
    return this.#send(key, volume)
  }

  #send(key: RecordKey, { record, sizeBytes, writtenAtMs }: Measured): string | null {
    const value = {
      ...record,
      ...(sizeBytes !== null && { sizeBytes }),
      ...(writtenAtMs && { writtenAtMs }),
    }
    return this.#deps.publish(key, value as unknown as Json)
  }

  #dueMsOf(entry: [RecordKey, Measured] | undefined): number {
    if (entry === undefined) return Infinity
    return Math.max(entry[1].dueMs, isOfFolder(entry[0]) ? this.#foldersAtMs : -Infinity)
  }

  #schedule(dueMs = this.#dueMsOf(this.#first())): void {
    const { clock } = this.#deps
    const atMs = Math.max(dueMs, clock.monotonicMs() + minPauseMs)
    if (atMs >= this.#nextAtMs || this.#closed.signal.aborted) return
    this.#nextAtMs = atMs
    this.#cancelNext()
    this.#cancelNext = clock.after(atMs - clock.monotonicMs(), () => void this.#measureNext())
  }

  /** Returns the volume that is due first. */
  #first(): [RecordKey, Measured] | undefined {
    let first: [RecordKey, Measured] | undefined
    for (const entry of this.#volumes) {
      // Of the folders that wait for the same pause, the one that was due first has its turn.
      const leadMs = this.#dueMsOf(first) - this.#dueMsOf(entry)
      if (leadMs ? leadMs > 0 : entry[1].dueMs < (first?.[1].dueMs ?? Infinity)) first = entry
    }
    return first
  }

  async #measureNext(): Promise<void> {
    const next = this.#first()
    const nowMs = this.#deps.clock.monotonicMs()
    if (next && this.#dueMsOf(next) <= nowMs) {
      if (isOfFolder(next[0])) {
        this.#foldersAtMs =
          nowMs + [...this.#volumes.keys()].filter(isOfFolder).length * pausePerFolderMs
      }
      await this.#measure(this.#batchOf(next, nowMs))
    }
    this.#nextAtMs = Infinity
    this.#schedule()
  }

  /** Adds to a small volume the others that are small, and have passed half of their interval. */
  #batchOf(first: [RecordKey, Measured], nowMs: number): [RecordKey, Measured][] {
    if (!isSmall(first[1])) return [first]
    const others = [...this.#volumes].filter(
      ([, it]) => it !== first[1] && isSmall(it) && it.dueMs - it.intervalMs / 2 <= nowMs,
    )
    return [first, ...others].slice(0, batchLimits.volumes)
  }

  /**
   * Whether a measurement can be skipped, because the volume is idle and its file system has hardly
   * changed. Otherwise it notes the state of the file system for the next time.
   */
  async #isQuiet(name: string, volume: Measured): Promise<boolean> {
    const { measureFileSystem, clock } = this.#deps
    const usedBytes = (await measureFileSystem(name, volume.record).catch(() => null)) ?? Number.NaN
    const atMs = clock.monotonicMs()
    const { last, intervalMs } = volume
    const isQuiet =
      last !== undefined &&
      intervalMs === maxIdleIntervalMs &&
      Math.abs(usedBytes - last.usedBytes) < quiet.bytes &&
      atMs - last.atMs < quiet.maxMs
    if (isQuiet) volume.dueMs = atMs + intervalMs
    else volume.last = { atMs, usedBytes }
    return isQuiet
  }

  async #measure(batch: readonly [RecordKey, Measured][]): Promise<void> {
    const { measure, dateCopies, clock } = this.#deps
    const due = []
    for (const [key, volume] of batch) {
      const name = key.slice(keyPrefix.length)
      if (await this.#isQuiet(name, volume)) continue
      due.push({ key, volume, name, record: volume.record })
    }
    if (due.length === 0) return

    const startedMs = clock.monotonicMs()
    const sizes = await measure(due, this.#closed.signal).catch(() => [])
    const times = await dateCopies(due, this.#closed.signal).catch(() => [])
    const tookMs = (clock.monotonicMs() - startedMs) / due.length
    for (const [at, { key, volume }] of due.entries()) {
      this.#update(key, volume, { bytes: sizes[at] ?? null, times: times[at] ?? {}, tookMs })
    }
  }

  /** Publishes what a measurement has found anew, and sets the volume's next time. */
  #update(key: RecordKey, volume: Measured, { bytes, times, tookMs }: Measurement): void {
    // Three digits are enough to read, and spare the gossip a record for every write.
    const sizeBytes = bytes === null || bytes < 2 ** 20 ? bytes : roundToThreeDigits(bytes)

    const isRedated = !jsonEqual(times, volume.writtenAtMs ?? {})
    if (isRedated) volume.writtenAtMs = times
    const hasChanged = sizeBytes !== volume.sizeBytes || isRedated
    volume.sizeBytes = sizeBytes
    volume.intervalMs = hasChanged
      ? minIntervalMs
      : Math.min(2 * volume.intervalMs, maxIdleIntervalMs)
    const isLibrary = isOfFolder(key) && (sizeBytes ?? 0) > maxUnaskedBytes
    const restMs = isLibrary ? maxRestMs : Math.min((tookMs - startupMs) * restFactor, maxRestMs)
    volume.dueMs = this.#deps.clock.monotonicMs() + Math.max(volume.intervalMs, restMs)

    if (!hasChanged || this.#closed.signal.aborted || this.#volumes.get(key) !== volume) return
    this.#send(key, volume)
    this.#deps.onChange(key.slice(keyPrefix.length))
  }
}

const isOfFolder = (key: RecordKey): boolean => isKeptFolder(key.slice(keyPrefix.length))

/** Whether a volume is small, and lies in no other. `du` counts a file only once. */
const isSmall = ({ sizeBytes, wasSmall, record: { device, realPath } }: Measured): boolean =>
  (sizeBytes === null ? wasSmall : sizeBytes <= batchLimits.bytes) &&
  (device ?? realPath) === undefined

const contentOf = (record: VolumeRecord) => [record.hasData, record.folders, record.writtenAtMs]

/** Returns the measurements of the volumes below an engine's data root. */
export function diskMeasures(
  dataRoot: () => Promise<string>,
): Pick<VolumeSizesDeps, 'measure' | 'measureFileSystem' | 'dateCopies'> {
  const times = new CopyTimes()
  return {
    measure: async (volumes, signal) => measureVolumes(await dataRoot(), volumes, signal),
    measureFileSystem: async (name, record) =>
      (await measureDisk(folderOf(await dataRoot(), name, record)))?.space.used ?? null,
    async dateCopies(volumes, signal) {
      const root = await dataRoot()
      const dated = volumes.map(({ name, record }) => ({ paths: volumePaths(root, name), record }))
      return times.measure(dated, signal)
    },
  }
}

/** Rounds to three significant digits of the binary unit that a listing shows. */
function roundToThreeDigits(bytes: number): number {
  const unit = 1024 ** Math.floor(Math.log2(bytes) / 10)
  return Math.round(Number((bytes / unit).toPrecision(3)) * unit)
}

/**
 * Returns the bytes that the data of each volume takes on disk, without other file systems below it. It is null
 * for a volume that cannot be read.
 *
 * @throws MeshError `volume/copy-failed` if `du` fails.
 */
export async function measureVolumes(
  dataRoot: string,
  volumes: readonly NamedRecord[],
  signal: AbortSignal,
): Promise<(number | null)[]> {
  const folders = volumes.map(({ name, record }) => folderOf(dataRoot, name, record))
  let output = ''
  await runCopyProgram('du', ['-s', '-B1', '-xD', '--null', ...folders], {
    signal,
    job: { access: 'list', read: folders },
    onOutput: (text) => void (output += text),
    // A file may disappear meanwhile.
    allowedCodes: [1],
  })

  const lines = String(Buffer.from(output, 'latin1')).matchAll(/(\d+)\t([^\0]*)\0/g)
  const sizes = new Map(Array.from(lines, ([, bytes, folder]) => [folder, Number(bytes)]))
  return folders.map((folder) => sizes.get(folder) ?? null)
}

const folderOf = (dataRoot: string, name: string, { device }: VolumeRecord): string =>
  dataPathOf(volumePaths(dataRoot, name), device)
