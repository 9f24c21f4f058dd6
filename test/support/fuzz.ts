import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { getHeapStatistics } from 'node:v8'
import { SeededRandom, type Random } from '#mesh/base/random.ts'
import { isRefused } from '#mesh/wire/frames.ts'
import { failedSeeds, firstSeed, recordFailedSeed } from './failed-seeds.ts'
import { mutate } from './fuzz-mutations.ts'

/** A decoder to be fuzzed. */
export interface FuzzTarget {
  readonly name: string
  /** Valid inputs. Most fuzz inputs are mutations of these. */
  readonly corpus: readonly Uint8Array[]
  /**
   * Decodes an input and returns whether it was accepted. An exception means a bug in the decoder.
   * Any randomness must come from `random`.
   */
  readonly decode: (bytes: Uint8Array, random: Random) => boolean
  /** Generates further inputs, for formats whose lengths and checksums must be consistent. */
  readonly make?: (random: Random) => Uint8Array
}

export interface FuzzReport {
  readonly inputs: number
  readonly accepted: number
  /** The slowest decoding, in wall-clock time. It depends on the machine's load. */
  readonly slowestMs: number
  /** The highest average allocation per input in one batch. */
  readonly maxAllocatedBytes: number
}

const cpuLimitMs = 50
const batchSize = 16
/** A decoder may allocate this many bytes per input byte, plus the floor. */
const allocationFactor = 400
const allocationFloorBytes = 4 * 1024 * 1024

/**
 * Decodes `inputs` inputs generated from `seed`. Throws for the first one that makes the decoder
 * throw, run too long or allocate too much.
 */
function fuzz(target: FuzzTarget, inputs: number, seed: number): FuzzReport {
  const random = new SeededRandom(seed)
  for (const bytes of target.corpus) {
    if (target.decode(bytes, random)) continue
    throw new Error(`${target.name}: rejected a valid input: ${describeInput(bytes)}`)
  }
  const totals = { accepted: 0, slowestMs: 0, maxAllocatedBytes: 0 }
  for (let done = 0; done < inputs; done += batchSize) {
    const batch = Array.from({ length: Math.min(batchSize, inputs - done) }, () =>
      inputFor(target, random),
    )
    runBatch(target, batch, { random, totals })
  }
  return { inputs, ...totals }
}

function inputFor(target: FuzzTarget, random: Random): Uint8Array {
  if (target.make !== undefined && random.below(3) === 0) return target.make(random)
  return mutate(target.corpus, random)
}

interface Totals {
  accepted: number
  slowestMs: number
  maxAllocatedBytes: number
}

function runBatch(
  target: FuzzTarget,
  batch: readonly Uint8Array[],
  { random, totals }: { readonly random: Random; readonly totals: Totals },
): void {
  const before = allocatedBytes()
  for (const bytes of batch) {
    const startedMs = performance.now()
    if (decodeOrThrow(target, bytes, random)) totals.accepted++
    const elapsedMs = performance.now() - startedMs
    totals.slowestMs = Math.max(totals.slowestMs, elapsedMs)
    if (elapsedMs > cpuLimitMs) assertNotSlow(target, bytes)
  }
  const allocated = allocatedBytes() - before
  totals.maxAllocatedBytes = Math.max(totals.maxAllocatedBytes, allocated / batch.length)
  const inputBytes = batch.reduce((sum, bytes) => sum + bytes.length, 0)
  if (allocated > allocationFloorBytes + allocationFactor * inputBytes) {
    assertBoundedAllocation(target, batch)
  }
}

function decodeOrThrow(target: FuzzTarget, bytes: Uint8Array, random: Random): boolean {
  try {
    return target.decode(bytes, random)
  } catch (error) {
    throw new Error(`${target.name} failed on ${describeInput(bytes)}`, { cause: error })
  }
}

/** The total ever allocated on the heap, plus the current external memory. */
function allocatedBytes(): number {
  const { total_allocated_bytes: onHeap, external_memory: outside } = getHeapStatistics()
  return onHeap + outside
}

/** Uses the fastest of 20 runs, because on a shared machine even CPU time includes noise. */
function assertNotSlow(target: FuzzTarget, bytes: Uint8Array): void {
  const triesMs = Array.from({ length: 20 }, () => {
    const before = process.threadCpuUsage()
    target.decode(bytes, new SeededRandom(1))
    const { user, system } = process.threadCpuUsage(before)
    return (user + system) / 1000
  })
  const fastestMs = Math.min(...triesMs)
  if (fastestMs <= cpuLimitMs) return
  throw new Error(`${target.name} took ${fastestMs} ms of CPU on ${describeInput(bytes)}`)
}

/** Uses the least of 3 runs, because one run's count varies with the state of the heap. */
function assertBoundedAllocation(target: FuzzTarget, batch: readonly Uint8Array[]): void {
  for (const bytes of batch) {
    const tries = Array.from({ length: 3 }, () => {
      const before = allocatedBytes()
      target.decode(bytes, new SeededRandom(1))
      return allocatedBytes() - before
    })
    const allocated = Math.min(...tries)
    if (allocated <= allocationFloorBytes + allocationFactor * bytes.length) continue
    throw new Error(`${target.name} allocated ${allocated} bytes for ${describeInput(bytes)}`)
  }
}

const maxShownBytes = 2048

function describeInput(bytes: Uint8Array): string {
  const shown = Buffer.from(bytes.subarray(0, maxShownBytes))
  return `${bytes.length} bytes: ${shown.toString('base64')}`
}

/** Inputs per target. `npm run test:long` raises it to `longRunInputs`. */
const fuzzInputs: number = Number(process.env['MESH_FUZZ_INPUTS'] ?? '2000')
const longRunInputs = 100_000

/**
 * Runs `check` with this run's seed and size, then with each seed that once failed, at the size of
 * a long run. A new seed that fails is recorded under `name`.
 */
export async function withFuzzSeeds(
  name: string,
  check: (inputs: number, seed: number) => Promise<void> | void,
): Promise<void> {
  try {
    await check(fuzzInputs, firstSeed)
  } catch (error) {
    recordFailedSeed(`fuzz: ${name}`, firstSeed)
    throw error
  }
  for (const seed of failedSeeds(`fuzz: ${name}`)) await check(longRunInputs, seed)
}

/** The body of a test that fuzzes `target` with `factor` times the usual number of inputs. */
export function fuzzTest(t: TestContext, target: FuzzTarget, factor = 1): Promise<void> {
  return withFuzzSeeds(target.name, (inputs, seed) => {
    t.diagnostic(describeFuzz(fuzz(target, inputs * factor, seed)))
  })
}

function describeFuzz({ inputs, accepted, slowestMs, maxAllocatedBytes }: FuzzReport): string {
  const kilobytes = Math.ceil(maxAllocatedBytes / 1024)
  return `${inputs} inputs, ${accepted} accepted; slowest ${slowestMs.toFixed(1)} ms, at most about ${kilobytes} kB each`
}

/** Splits bytes into chunks of random length, as a network might. */
export function chunked(bytes: Uint8Array, random: Random): Uint8Array[] {
  const chunks: Uint8Array[] = []
  for (let at = 0; at < bytes.length;) {
    const length = random.below(4) === 0 ? 1 : 1 + random.below(bytes.length - at)
    chunks.push(bytes.subarray(at, at + length))
    at += length
  }
  return chunks
}

export interface Codec<T> {
  readonly encode: (value: T) => Uint8Array
  readonly decode: (bytes: Uint8Array) => unknown
  /** Throws if an accepted value violates an invariant. */
  readonly check?: (accepted: T) => void
}

/**
 * Builds a fuzz target for a codec. The decoder may reject an input but must not throw, and an
 * accepted value must survive another round trip unchanged.
 */
export function codecTarget<T>(
  name: string,
  values: readonly T[],
  { encode, decode, check }: Codec<T>,
): FuzzTarget {
  return {
    name,
    corpus: values.map(encode),
    decode: (bytes) => {
      const decoded = decode(bytes)
      if (isRefused(decoded)) return false
      const reencoded = encode(decoded as T)
      const redecoded = decode(reencoded)
      assert.ok(!isRefused(redecoded), 'an accepted value is rejected after re-encoding')
      assert.deepEqual(Buffer.from(encode(redecoded as T)), Buffer.from(reencoded))
      check?.(decoded as T)
      return true
    },
  }
}
