import assert from 'node:assert/strict'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { Permit } from '#ingress/limits/permit.ts'
import { SharedCounts } from '#ingress/limits/shared-counts.ts'
import { StalledDownloads } from '#ingress/limits/stalled-downloads.ts'
import { readTcpMemory } from '#platform/io/tcp-memory.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testCapacity, testLoad } from '../test-load.ts'

const mib = 2 ** 20
const heavy = '192.0.2.1'
const light = '192.0.2.2'

interface DownloadSpec {
  readonly thread?: number
  readonly node?: NodeId
  readonly bytesPerCheck?: number
  readonly isProxy?: boolean
}

/** Two threads with a limit of 50 MiB. Each download without a `node` holds 4.6 MiB of it. */
function openNode() {
  const clock = new FakeClock()
  const memories = [SharedCounts.allocateMemory(), SharedCounts.allocateMemory()]
  const open = new Set<DownloadSpec & { permit: Permit; name: string }>()
  const state = { otherBytes: 0, checks: 0, listings: 0, ended: [] as string[] }
  const threads = memories.map((_, index) => {
    const load = testLoad(testCapacity, new SharedCounts(memories, index, 1), { clock })
    const stalls = new StalledDownloads(load, {
      readMemory: () => ({
        usedBytes: state.otherBytes + 4.6 * mib * [...open].filter(({ node }) => !node).length,
        pressureBytes: 50 * mib,
      }),
      listWaiting: () => {
        state.listings += 1
        const own = [...open].filter(({ thread = 0 }) => thread === index)
        return own.toReversed().map((each) => ({
          permit: each.permit,
          ackedBytes: state.checks * (each.bytesPerCheck ?? 0),
          node: each.node ?? null,
          reset: () => {
            if (open.delete(each)) state.ended.push(each.name)
          },
        }))
      },
      notifyPeers: () => {},
    })
    return { load, stalls }
  })
  const threadAt = (index = 0) => threads[index] ?? assert.fail()
  const start = (source: string, count: number, spec: DownloadSpec = {}): void => {
    for (let at = 0; at < count; at++) {
      const permit = new Permit(threadAt(spec.thread).load).begin(source, spec.isProxy ?? false)
      open.add({ ...spec, permit, name: `${source} ${at}` })
    }
  }
  const check = (times: number, peer?: NodeId): void => {
    for (let at = 0; at < times; at++) {
      state.checks += 1
      if (peer !== undefined) threadAt().stalls.onPeerPressure(peer)
      for (const { stalls } of threads) stalls.check()
    }
  }
  return { clock, state, threadAt, start, check }
}

const namesOf = (source: string, count: number): string[] =>
  Array.from({ length: count }, (_, at) => `${source} ${at}`)

test('without pressure, no download is looked at', () => {
  const { state, start, check } = openNode()
  start(heavy, 8)
  check(100)
  assert.deepEqual([state.listings, state.ended], [0, []])
})

test("a source's stalled downloads end, and older ones of another source and thread go on", () => {
  const { state, start, check } = openNode()
  start(light, 2)
  start(heavy, 20, { thread: 1 })
  check(100)
  assert.deepEqual(state.ended, namesOf(heavy, 20))
  const { listings } = state
  check(100)
  assert.equal(state.listings, listings)
})

test('only the oldest end if that frees enough', () => {
  const { state, start, check } = openNode()
  start(heavy, 9)
  check(100)
  assert.deepEqual(state.ended.slice(0, 2), namesOf(heavy, 2))
  const many = openNode()
  for (let at = 0; at < 16; at++) {
    many.start(`198.51.100.${at}`, 1, { node: nodeId('p'.repeat(25)) })
  }
  many.check(3, nodeId('p'.repeat(25)))
  assert.deepEqual(
    many.state.ended,
    Array.from({ length: 7 }, (_, at) => `198.51.100.${at} 0`),
  )
})

test('a download that moves goes on, but single bytes are no progress', () => {
  const { state, start, check } = openNode()
  start(light, 20, { bytesPerCheck: 40_000 })
  start(heavy, 20, { bytesPerCheck: 1000 })
  check(100)
  assert.deepEqual(state.ended, namesOf(heavy, 20))
})

test('pressure from other programs leaves a source its only paused download', () => {
  const { state, start, check } = openNode()
  state.otherBytes = 100 * mib
  start(light, 1)
  start(heavy, 5, { isProxy: true })
  check(100)
  assert.deepEqual(state.ended, [])
})

test("a peer's pressure ends only the downloads from its own tasks", () => {
  const { state, start, check } = openNode()
  const peer = nodeId('p'.repeat(25))
  start(light, 30, { node: nodeId('q'.repeat(25)) })
  start(heavy, 6, { node: peer })
  check(100, peer)
  assert.deepEqual(state.ended, namesOf(heavy, 6))
})

test('a source that has filled the memory gets few units for a minute, on all threads', () => {
  const { clock, threadAt, start, check } = openNode()
  start(heavy, 20)
  check(3)
  const { load } = threadAt(1)
  const countAdmitted = (source: string): number => {
    threadAt(0).load.report()
    load.report()
    const permits = Array.from({ length: 100 }, () => new Permit(load).begin(source, false))
    const admitted = permits.filter((permit) => permit.takeRequest() === null)
    for (const permit of permits) permit.release()
    return admitted.length
  }
  assert.deepEqual([countAdmitted(heavy), countAdmitted(light)], [32, 100])
  clock.advance(60_000)
  assert.equal(countAdmitted(heavy), 100)
})

test("the kernel's figures are read in bytes", { skip: process.platform !== 'linux' }, () => {
  const { usedBytes, pressureBytes } = readTcpMemory() ?? assert.fail()
  assert.equal(usedBytes % 4096, 0)
  assert.ok(pressureBytes > mib)
})

test(
  "a container's own memory does not lower the limit",
  { skip: process.platform !== 'linux' },
  (t) => {
    const { readFileSync } = fs
    const visibleBytes = os.totalmem()
    t.mock.method(os, 'totalmem', () => 16 * mib)
    t.mock.method(fs, 'readFileSync', (path: string) =>
      readFileSync(path.endsWith('/tcp_mem') ? '/missing' : path, 'utf8'),
    )
    syncBuiltinESMExports()
    const memory = readTcpMemory()
    t.mock.restoreAll()
    syncBuiltinESMExports()
    assert.ok(memory !== null && memory.pressureBytes >= visibleBytes / 16)
  },
)
