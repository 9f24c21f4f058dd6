import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { StateMachine } from '#mesh/node/consensus/state-machine.ts'
import type { ConfState, Entry, HardState, Snapshot } from '#mesh/raft/types.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { decodeRecord, encodeRecord, type WalRecord } from '#mesh/storage/wal-record.ts'
import { encodeTransaction } from '#mesh/wire/transaction.ts'
import { damage, undamagedPart, type Files } from '../support/fakes/disk-corruption.ts'
import { fuzzTest, withFuzzSeeds, type FuzzTarget } from '../support/fuzz.ts'
import { MemoryDisk } from '../support/fakes/memory-disk.ts'

const folders = ['raft/wal', 'raft/snapshots']
const confState: ConfState = {
  voters: [1, 2, 3],
  votersOutgoing: [],
  learners: [4],
  learnersNext: [],
  autoLeave: false,
}
const entry = (index: number, term: number, length = 0): Entry => ({
  term,
  index,
  kind: 'normal',
  data: Buffer.from(`entry ${index} of term ${term}`.padEnd(length)),
})
const hardStateAt = (commit: number, term: number): HardState => ({ term, vote: 1, commit })
const snapshotAt = (index: number, term: number): Snapshot => ({
  meta: { index, term, confState },
  data: Buffer.from(`state at ${index}`),
})

class LogWriter {
  readonly disk = new MemoryDisk()
  #storage: RaftStorage | null = null
  readonly #segmentBytes: number

  constructor(segmentBytes: number) {
    this.#segmentBytes = segmentBytes
  }

  async #open(): Promise<RaftStorage> {
    const options = { disk: this.disk, log: silentLog, segmentBytes: this.#segmentBytes }
    this.#storage ??= await RaftStorage.open(options)
    return this.#storage
  }

  async append(from: number, to: number, term: number, length = 0): Promise<void> {
    const storage = await this.#open()
    for (let index = from; index <= to; index++) {
      const ready = {
        entries: [entry(index, term, length)],
        hardState: hardStateAt(index - 1, term),
      }
      await storage.save({ ...ready, snapshot: null, mustSync: true })
    }
  }

  async snapshot(index: number, term: number, maxEntries: number): Promise<void> {
    const storage = await this.#open()
    await storage.saveSnapshotFile(snapshotAt(index, term))
    await storage.commitSnapshot(snapshotAt(index, term), maxEntries)
  }
}

/** Returns the segments and snapshots. The manifest is left out, to test their own checks. */
async function filesOf(disk: MemoryDisk): Promise<Files> {
  const files = new Map<string, Buffer>()
  for (const folder of folders) {
    for (const name of await disk.list(folder)) {
      if (name === 'witness') continue
      files.set(`${folder}/${name}`, Buffer.from((await disk.read(`${folder}/${name}`)) ?? []))
    }
  }
  return files
}

/** Builds logs with one or several segments, long and overwritten entries, and snapshots. */
async function scenarios(): Promise<LogWriter[]> {
  const long = new LogWriter(1 << 20)
  await long.append(1, 2, 1, 1100)
  const plain = new LogWriter(1 << 20)
  await plain.append(1, 5, 1)
  const segments = new LogWriter(300)
  await segments.append(1, 4, 1)
  await segments.append(3, 6, 2)
  const compacted = new LogWriter(400)
  await compacted.append(1, 4, 1)
  await compacted.snapshot(3, 1, 1)
  await compacted.append(5, 8, 2)
  await compacted.snapshot(6, 2, 4)
  await compacted.append(9, 10, 2)
  return [long, plain, segments, compacted]
}

/** Returns the state recovered from these files, or null if recovery reports corruption. */
async function recoverState(files: Files, key: Uint8Array): Promise<string | null> {
  const disk = new MemoryDisk()
  await disk.replace('storage.key', key)
  for (const [path, bytes] of files) await disk.replace(path, bytes)
  try {
    return describe(await RaftStorage.open({ disk, log: silentLog }))
  } catch (error) {
    if (isFault(error, 'storage/corrupt')) return null
    throw error
  }
}

function describe(storage: RaftStorage): string {
  const snapshot = storage.snapshot()
  const entries = storage.entries(storage.firstIndex(), storage.lastIndex() + 1, Infinity)
  assert.ok(typeof entries !== 'string' || storage.lastIndex() < storage.firstIndex())
  const texts = typeof entries === 'string' ? [] : entries.map(({ data }) => String(data))
  return JSON.stringify([
    storage.initialState(),
    snapshot === null ? null : [snapshot.meta, String(snapshot.data)],
    storage.firstIndex(),
    texts,
  ])
}

const describeDamage = (files: Files, original: Files): string =>
  [...original]
    .filter(([path, bytes]) => files.get(path)?.equals(bytes) !== true)
    .map(([path, bytes]) => {
      const found = files.get(path)?.toString('base64') ?? 'missing'
      return `${path}\n  was ${bytes.toString('base64')}\n  is  ${found}`
    })
    .join('\n')

/** Damages files in the folder at random, and compares recovery with a reference model. */
const damageEach = (folder: string, t: TestContext): Promise<void> =>
  withFuzzSeeds(folder, (inputs, seed) => damageFolder(folder, t, { inputs, seed }))

async function damageFolder(
  folder: string,
  t: TestContext,
  { inputs, seed }: { readonly inputs: number; readonly seed: number },
): Promise<void> {
  const random = new SeededRandom(seed)
  const disks = []
  for (const { disk } of await scenarios()) {
    const original = await filesOf(disk)
    const paths = [...original.keys()].filter((path) => path.startsWith(folder))
    if (paths.length > 0) disks.push({ disk, original, paths })
  }
  const counts = { refused: 0, cut: 0, same: 0 }
  let slowestMs = 0
  for (const { disk, original, paths } of disks) {
    const key = (await disk.read('storage.key')) ?? new Uint8Array()
    const expected = new Map<string, string | null>()
    const intact = await recoverState(original, key)
    assert.ok(intact !== null)
    for (let input = 0; input < inputs / disks.length; input++) {
      let damaged = damage(original, paths, random)
      if (random.below(4) === 0) damaged = damage(damaged, [...original.keys()], random)
      const recoverable = undamagedPart(original, damaged)
      const startedMs = performance.now()
      const state = await recoverState(damaged, key)
      slowestMs = Math.max(slowestMs, performance.now() - startedMs)

      const recoverableKey =
        recoverable === null
          ? 'none'
          : [...recoverable].map(([path, bytes]) => path + bytes.length).join()
      if (!expected.has(recoverableKey)) {
        expected.set(
          recoverableKey,
          recoverable === null ? null : await recoverState(recoverable, key),
        )
      }
      const expectedState = expected.get(recoverableKey) ?? null
      assert.equal(state, expectedState, describeDamage(damaged, original))
      counts[state === null ? 'refused' : state === intact ? 'same' : 'cut']++
    }
  }
  assert.ok(Math.min(...Object.values(counts)) > inputs / 1000, JSON.stringify(counts))
  t.diagnostic(`${inputs} disks: ${JSON.stringify(counts)}; slowest ${slowestMs.toFixed(1)} ms`)
}

test('recovery truncates a torn tail, and fails on any other damage to the log', (t) =>
  damageEach('raft/wal', t))

test('a damaged snapshot is never used', (t) => damageEach('raft/snapshots', t))

test('restoring arbitrary snapshot data fails cleanly', async (t) => {
  const machine = new StateMachine()
  const claims = ['name/a']
  const changes: Change[] = ['a', 'b'].map((id) => ({
    kind: 'create',
    object: { kind: 'service', id, claims: id === 'a' ? claims : [], body: { Spec: { Name: id } } },
  }))
  machine.apply({ ...entry(7, 3), data: encodeTransaction({ request: 'r', atMs: 1, changes }) })
  const target: FuzzTarget = {
    name: 'the state in a snapshot',
    corpus: [await machine.encode([nodeId('n'.repeat(25))])],
    decode(bytes) {
      try {
        new StateMachine().restore(bytes)
        return true
      } catch (error) {
        if (isFault(error, 'raft/unknown-snapshot')) return false
        throw error
      }
    },
  }
  return fuzzTest(t, target)
})

const records: WalRecord[] = [
  { kind: 'entry', entry: entry(7, 3) },
  { kind: 'hard-state', hardState: hardStateAt(6, 3) },
  { kind: 'snapshot-marker', index: 5, term: 2 },
]

test('the WAL record decoder handles arbitrary payloads', (t) => {
  const target = {
    name: 'records of the log',
    corpus: records.map((record) => {
      const { type, version, payload } = encodeRecord(record)
      return Buffer.concat([Buffer.from([type, version]), payload])
    }),
    decode: (bytes: Uint8Array): boolean => {
      const [type = 0, version = 0] = bytes
      const record = decodeRecord({ type, version, payload: bytes.subarray(2) })
      if (record === null) return false
      if (record.kind !== 'entry') return true
      assert.equal(record.entry.data.length, bytes.length - 2 - 17)
      return true
    },
  }
  return fuzzTest(t, target)
})
