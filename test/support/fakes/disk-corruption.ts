/**
 * Random corruption of WAL and snapshot files, and a reference model of how recovery must react.
 */
import type { Random } from '#mesh/base/random.ts'
import { randomBytes, pick } from '../fuzz-mutations.ts'

/** All files of a disk by path. */
export type Files = ReadonlyMap<string, Buffer>

const segmentHeaderBytes = 44
const frameHeadBytes = 8
const sectorBytes = 512

/** Returns a copy of `files` in which one of `paths` is corrupted or removed. */
export function damage(
  files: Files,
  paths: readonly string[],
  random: Random,
): Map<string, Buffer> {
  const path = pick(paths, random)
  const file = Buffer.from(files.get(path) ?? Buffer.alloc(0))
  const damaged = new Map(files)
  const result = pick(damages, random)(file, random, files)
  if (result === null) damaged.delete(path)
  else damaged.set(path, result)
  return damaged
}

type Damage = (file: Buffer, random: Random, files: Files) => Buffer | null

const damages: readonly Damage[] = [
  flipBits,
  flipBits,
  overwrite,
  overwrite,
  loseBlock,
  truncate,
  truncate,
  (file, random) => Buffer.concat([file, randomBytes(random, 1 + random.below(200))]),
  (file, random) => Buffer.concat([file, Buffer.alloc(1 + random.below(200))]),
  replaceWithOtherFile,
  (_, random) => Buffer.from(randomBytes(random, random.below(300))),
  (_, random) => (random.below(4) === 0 ? null : Buffer.alloc(0)),
]

function flipBits(file: Buffer, random: Random): Buffer {
  const count = 1 + random.below(3)
  for (let flip = 0; flip < count && file.length > 0; flip++) {
    const at = random.below(file.length)
    file[at] = (file[at] ?? 0) ^ (1 << random.below(8))
  }
  return file
}

function overwrite(file: Buffer, random: Random): Buffer {
  const at = random.below(file.length + 1)
  const length = Math.min(file.length - at, 1 + random.below(100))
  Buffer.from(randomBytes(random, length)).copy(file, at)
  return file
}

/** Zeroes a block, as if it had never reached the disk. */
function loseBlock(file: Buffer, random: Random): Buffer {
  const block = pick([16, 64, 512], random)
  const at = random.below(Math.ceil(file.length / block) + 1) * block
  return file.fill(0, Math.min(at, file.length), Math.min(at + block, file.length))
}

/** Simulates a misdirected write. */
function replaceWithOtherFile(file: Buffer, random: Random, files: Files): Buffer {
  const others = [...files.values()]
  return others.length === 0 ? file : Buffer.from(pick(others, random))
}

function truncate(file: Buffer, random: Random): Buffer {
  return file.subarray(0, random.below(file.length + 1))
}

interface Frame {
  readonly start: number
  readonly end: number
}

/** Returns the byte ranges of the frames of an intact segment. */
function framesOf(segment: Buffer): Frame[] {
  const frames: Frame[] = []
  for (let start = segmentHeaderBytes; start < segment.length;) {
    const end = start + frameHeadBytes + segment.readUInt32BE(start)
    frames.push({ start, end })
    start = end
  }
  return frames
}

/** A frame's length and ciphertext, which prove that it was written even with a bad checksum. */
const authenticatedPartsOf = ({ start, end }: Frame): Frame[] => [
  { start, end: start + 4 },
  { start: start + frameHeadBytes, end },
]

/**
 * Predicts the result of recovery, without using its code.
 *
 * @returns The intact files without the parts that may be lost, or null if recovery must fail.
 */
export function undamagedPart(intact: Files, damaged: Files): Files | null {
  const kept = new Map(intact)
  // If the last segment is missing, the previous one counts as the last.
  const isPresent = (path: string): boolean => path.endsWith('.wal') && damaged.has(path)
  const [last, lastButOne] = [...intact.keys()].filter(isPresent).toSorted().toReversed()
  const isLastUnfinished = intactEndOf(last, intact, damaged) === 0
  for (const [path, original] of intact) {
    const found = damaged.get(path)
    if (found?.equals(original) === true) continue
    if (path.endsWith('.snap') || found === undefined) {
      // A damaged snapshot is unusable. The effect of a missing segment shows in the others.
      kept.delete(path)
      continue
    }
    const isUndetectableTruncation =
      path === lastButOne && isLastUnfinished && endsAtFrameBoundary(original, found)
    if (path !== last && !isUndetectableTruncation) return null
    const end = intactEnd(original, found)
    if (end === null) return null
    if (end === 0) kept.delete(path)
    else kept.set(path, original.subarray(0, end))
  }
  return kept
}

function intactEndOf(path: string | undefined, intact: Files, damaged: Files): number | null {
  const original = intact.get(path ?? '')
  const found = damaged.get(path ?? '')
  return original === undefined || found === undefined ? null : intactEnd(original, found)
}

/** Truncation between two frames can be detected only by the header of the next segment. */
const endsAtFrameBoundary = (original: Buffer, found: Buffer): boolean =>
  found.length >= segmentHeaderBytes && intactEnd(original, found) === found.length

/** Returns where to truncate the last segment, or null if the damage cannot be a torn write. */
function intactEnd(original: Buffer, found: Buffer): number | null {
  const common = commonLength(original, found)
  if (common < segmentHeaderBytes) return found.length > segmentHeaderBytes ? null : 0
  const frames = framesOf(original)
  const isUnchanged = ({ start, end: partEnd }: Frame): boolean =>
    found.subarray(start, partEnd).equals(original.subarray(start, partEnd))
  const end = frames.findLast((frame) => frame.end <= common)?.end ?? segmentHeaderBytes
  const damagedAt = frames.findIndex(({ start }) => start === end)
  const laterFrames = [...frames.entries()].filter(
    ([at, frame]) => at > damagedAt && authenticatedPartsOf(frame).every(isUnchanged),
  )
  const [first] = laterFrames
  if (damagedAt < 0 || first === undefined) return end
  const writeAt = writeOf(damagedAt, frames.length)
  const isOneWrite = laterFrames.every(([at]) => writeOf(at, frames.length) === writeAt)
  return isOneWrite && hasZeroSector(found, end, first[1].start) ? end : null
}

/**
 * Returns the number of the write that produced a frame. Each write has two frames: entries and
 * hard state. The first write to a later segment starts with a third, which repeats earlier state.
 */
const writeOf = (at: number, frameCount: number): number =>
  Math.max(0, Math.floor((at - (frameCount % 2)) / 2))

function hasZeroSector(found: Buffer, from: number, to: number): boolean {
  const sectors = Math.ceil(to / sectorBytes)
  return Array.from({ length: sectors }, (_, at) => at * sectorBytes).some((start) => {
    const sector = found.subarray(Math.max(start, from), start + sectorBytes)
    return sector.length > 0 && start + sectorBytes <= to && sector.every((byte) => byte === 0)
  })
}

function commonLength(a: Buffer, b: Buffer): number {
  const limit = Math.min(a.length, b.length)
  let at = 0
  while (at < limit && a[at] === b[at]) at++
  return at
}
