import type { Random } from '../../../mesh/base/random.ts'
import { randomBytes, pick } from '../fuzz-mutations.ts'

/** All files of a disk by path. */
export type Files = ReadonlyMap<string, Buffer>

const segmentHeaderBytes = 44
const frameHeadBytes = 8
const sectorBytes = 512

/** Does one thing to one of the files that disks do to files. */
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
  cutOff,
  cutOff,
  (file, random) => Buffer.concat([file, randomBytes(random, 1 + random.below(200))]),
  (file, random) => Buffer.concat([file, Buffer.alloc(1 + random.below(200))]),
  putAnother,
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

/** A block that never reached the disk reads as zeros. */
function loseBlock(file: Buffer, random: Random): Buffer {
  const block = pick([16, 64, 512], random)
  const at = random.below(Math.ceil(file.length / block) + 1) * block
  return file.fill(0, Math.min(at, file.length), Math.min(at + block, file.length))
}

/** A file in the place of another one. */
function putAnother(file: Buffer, random: Random, files: Files): Buffer {
  const others = [...files.values()]
  return others.length === 0 ? file : Buffer.from(pick(others, random))
}

function cutOff(file: Buffer, random: Random): Buffer {
  return file.subarray(0, random.below(file.length + 1))
}

interface Frame {
  readonly start: number
  readonly end: number
}

/** Where the records of an undamaged segment lie. */
function framesOf(segment: Buffer): Frame[] {
  const frames: Frame[] = []
  for (let start = segmentHeaderBytes; start < segment.length;) {
    const end = start + frameHeadBytes + segment.readUInt32BE(start)
    frames.push({ start, end })
    start = end
  }
  return frames
}

/** Its length and what is sealed: proof that it was written, whatever became of its checksum. */
const sealedPartsOf = ({ start, end }: Frame): Frame[] => [
  { start, end: start + 4 },
  { start: start + frameHeadBytes, end },
]

/**
 * What must come of damaged files by the rules of recovery, decided without any of its code: `null`
 * when the start must be refused; otherwise the files without what may be lost.
 */
export function undamagedPart(whole: Files, damaged: Files): Files | null {
  const kept = new Map(whole)
  // Where the last segment is gone without a trace, the one before it is the last.
  const isThere = (path: string): boolean => path.endsWith('.wal') && damaged.has(path)
  const [last, lastButOne] = [...whole.keys()].filter(isThere).toSorted().toReversed()
  const isLastUnborn = intactEndOf(last, whole, damaged) === 0
  for (const [path, original] of whole) {
    const found = damaged.get(path)
    if (found?.equals(original) === true) continue
    if (path.endsWith('.snap') || found === undefined) {
      // A snapshot is whole or useless; what a lost segment means shows in the others.
      kept.delete(path)
      continue
    }
    const isCutUnseen = path === lastButOne && isLastUnborn && endsWhole(original, found)
    if (path !== last && !isCutUnseen) return null
    const end = intactEnd(original, found)
    if (end === null) return null
    if (end === 0) kept.delete(path)
    else kept.set(path, original.subarray(0, end))
  }
  return kept
}

function intactEndOf(path: string | undefined, whole: Files, damaged: Files): number | null {
  const [original, found] = [whole.get(path ?? ''), damaged.get(path ?? '')]
  return original === undefined || found === undefined ? null : intactEnd(original, found)
}

/** Cut between two records: only the header of the next segment could tell that some are missing. */
const endsWhole = (original: Buffer, found: Buffer): boolean =>
  found.length >= segmentHeaderBytes && intactEnd(original, found) === found.length

/**
 * Where the last segment is to be cut; null when what stands whole behind the damage shows that it is
 * no write that a crash cut short.
 */
function intactEnd(original: Buffer, found: Buffer): number | null {
  const common = commonLength(original, found)
  if (common < segmentHeaderBytes) return found.length > segmentHeaderBytes ? null : 0
  const frames = framesOf(original)
  const isKept = ({ start, end: partEnd }: Frame): boolean =>
    found.subarray(start, partEnd).equals(original.subarray(start, partEnd))
  const end = frames.findLast((frame) => frame.end <= common)?.end ?? segmentHeaderBytes
  const damagedAt = frames.findIndex(({ start }) => start === end)
  const behind = [...frames.entries()].filter(
    ([at, frame]) => at > damagedAt && sealedPartsOf(frame).every(isKept),
  )
  const [first] = behind
  if (damagedAt < 0 || first === undefined) return end
  const writeAt = writeOf(damagedAt, frames.length)
  const isOneWrite = behind.every(([at]) => writeOf(at, frames.length) === writeAt)
  return isOneWrite && lacksSector(found, end, first[1].start) ? end : null
}

/**
 * Which write a frame came with. Each one makes two, what is new and the hard state; the first one to
 * a later segment makes another one before them, which repeats what older segments said.
 */
const writeOf = (at: number, frameCount: number): number =>
  Math.max(0, Math.floor((at - (frameCount % 2)) / 2))

function lacksSector(found: Buffer, from: number, to: number): boolean {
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
