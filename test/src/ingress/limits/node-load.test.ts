import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { capacityOf, marginOf } from '#ingress/limits/capacity.ts'
import { Permit } from '#ingress/limits/permit.ts'
import type { LoadTarget, NodeLoad, NodeLoadDeps } from '#ingress/limits/node-load.ts'
import { SharedCounts } from '#ingress/limits/shared-counts.ts'
import type { RefusalReason } from '#wire/ingress-series.ts'
import { testCapacity, testLoad } from '../test-load.ts'

const units = 20_000
const peer = nodeId('peer')
const site = (countKey: number): LoadTarget => ({ countKey, endpoints: [{ node: peer }] })

/** The two threads of one node. */
function twoThreads(deps: Partial<NodeLoadDeps> = {}): [NodeLoad, NodeLoad] {
  const memories = [SharedCounts.allocateMemory(), SharedCounts.allocateMemory()]
  const thread = (index: number): NodeLoad =>
    testLoad({ ...testCapacity, units }, new SharedCounts(memories, index, 7), deps)
  return [thread(0), thread(1)]
}

type Take = (permit: Permit) => RefusalReason | null
const connection: Take = (permit) => permit.takeConnection()
const request: Take = (permit) => permit.takeRequest()
const requestTo =
  (target: LoadTarget): Take =>
  (permit) =>
    permit.takeRequest() ?? permit.takeTarget(target)
const call: Take = (permit) => requestTo(site(1))(permit.begin(permit.address, false, true))

/** Takes permits until one is refused, or until there are `max`. */
function fill(load: NodeLoad, source: string | ((at: number) => string), take: Take, max = 1e6) {
  const permits: Permit[] = []
  while (permits.length < max) {
    const address = typeof source === 'string' ? source : source(permits.length)
    const permit = new Permit(load).begin(address, address === 'proxy')
    const refusal = take(permit)
    if (refusal !== null) {
      permit.release()
      return { permits, refusal }
    }
    permits.push(permit)
  }
  return { permits, refusal: null }
}

const manySources = (at: number): string => `10.${at >> 16}.${(at >> 8) & 255}.${at & 255}`

const summaryOf = (descriptors: number, gib: number): unknown[] => {
  const capacity = capacityOf({ descriptors, memoryBytes: gib * 2 ** 30, threads: 2 })
  return [capacity.bound, capacity.units, capacity.headBytes / 2 ** 20]
}

test('the capacity is the least that descriptors, memory and threads allow', () => {
  assert.deepEqual(summaryOf(600, 8), ['descriptors', 440, 128])
  assert.deepEqual(summaryOf(100, 8), ['descriptors', 50, 128])
  assert.deepEqual(summaryOf(2 ** 20, 1), ['memory', 32_768, 64])
  assert.deepEqual(summaryOf(Infinity, 64), ['threads', 122_880, 128])
})

test('one source can use all but the margin, and other threads then refuse only it', () => {
  const [one, two] = twoThreads()
  const { permits, refusal } = fill(one, '192.0.2.1', connection)
  assert.equal(refusal, 'source-share')
  assert.equal(permits.length, units - marginOf(units))
  assert.equal(fill(two, '192.0.2.1', connection, 129).refusal, 'source-share')
  assert.equal(fill(two, '192.0.2.1', request, 100).refusal, null)
  assert.equal(fill(two, manySources, connection, 1000).refusal, null)
  for (const permit of permits) permit.release()
  assert.equal(fill(two, '192.0.2.1', connection, 10_000).refusal, null)
})

test('an office with thousands of connections is served while a heavier source is refused', () => {
  const [load] = twoThreads()
  fill(load, '198.51.100.1', connection, 3000)
  fill(load, '192.0.2.1', request)
  assert.equal(fill(load, '198.51.100.1', request, 500).refusal, null)
  assert.equal(fill(load, '192.0.2.1', request, 1).refusal, 'source-share')
})

test('five sources that each take all they can leave room for light ones', () => {
  const [load] = twoThreads()
  for (let at = 1; at <= 5; at++) fill(load, `192.0.2.${at}`, request)
  assert.equal(fill(load, manySources, request, 30).refusal, null)
})

test('a trusted proxy is refused only when no unit is left, and peers later still', () => {
  let sockets = 0
  const [load] = twoThreads({ countSockets: () => sockets })
  assert.equal(fill(load, 'proxy', connection).permits.length, units)
  assert.equal(load.admitsPeerStream(peer, 10), true)
  sockets = units + marginOf(units) / 4
  assert.equal(load.admitsPeerStream(peer, 10), false)
})

test("the streams of one peer leave units for this node's clients and for other peers", () => {
  let streams = 0
  const [one, two] = twoThreads({ countSockets: () => streams })
  while (one.admitsPeerStream(peer, streams)) streams += 1
  assert.ok(streams > units - marginOf(units))
  assert.equal(one.admitsPeerStream(nodeId('other'), 100), true)
  streams = 0
  assert.equal(fill(two, manySources, connection, 300).refusal, null)
})

test('an IPv6 /64 is one source, and a /48 cannot take the last units', () => {
  const [load] = twoThreads()
  const { permits } = fill(load, (at) => `2001:db8:1:1::${(at + 1).toString(16)}`, connection)
  assert.equal(permits.length, units - marginOf(units))
  assert.equal(fill(load, '2001:db8:1:2::1', connection, 100).refusal, null)
  fill(load, (at) => `2001:db8:1:${(at + 3).toString(16)}::1`, connection)
  assert.equal(fill(load, '2001:db8:2:1::1', connection, 100).refusal, null)
})

test("datagrams with a forged source do not count against that source's connections", () => {
  const [load] = twoThreads()
  fill(load, '192.0.2.1', () => new Permit(load, 'udp').begin('192.0.2.1', false).takeConnection())
  assert.equal(fill(load, '192.0.2.1', connection, 100).refusal, null)
})

test('a service that many clients wait for leaves units for the other services', () => {
  const [load] = twoThreads()
  assert.equal(fill(load, manySources, requestTo(site(1))).refusal, 'upstream-share')
  assert.equal(fill(load, '192.0.2.1', requestTo(site(2 ** 30)), 30).refusal, null)
})

test('one source cannot take all streams to another node', () => {
  let streams = 0
  const [load] = twoThreads({ countStreamsTo: () => streams })
  const open: Take = (permit) => {
    const refusal = permit.takeConnection() ?? requestTo(site(1))(permit)
    if (refusal === null) streams += 1
    return refusal
  }
  assert.equal(fill(load, '192.0.2.1', open).refusal, 'path-share')
  assert.ok(streams > 8000)
  assert.equal(fill(load, '192.0.2.2', open, 100).refusal, null)
  assert.ok(streams <= 8192)
})

test('idle connections are closed only on a nearly full node, those of heavy sources first', () => {
  const [load] = twoThreads()
  fill(load, '192.0.2.1', connection)
  assert.deepEqual([load.isNearlyFull, load.shouldShed('192.0.2.1')], [false, false])
  fill(load, manySources, connection, 1200)
  assert.deepEqual([load.shouldShed('192.0.2.1'), load.shouldShed('10.0.0.1')], [true, false])
  fill(load, 'proxy', connection)
  assert.equal(load.shouldShed('10.0.0.1'), true)
})

test('large heads share one budget across threads, and small ones need none', () => {
  const [one, two] = twoThreads()
  const maxBytes = 2 ** 24
  const head =
    (bytes: number): Take =>
    (permit) =>
      permit.takeHead(bytes, maxBytes)
  assert.equal(fill(one, '192.0.2.1', head(65_536)).refusal, 'header-memory')
  assert.equal(fill(two, '192.0.2.1', head(65_536), 1).refusal, 'header-memory')
  assert.equal(fill(two, '192.0.2.2', head(65_536), 10).refusal, null)
  fill(two, manySources, head(8192))
  assert.ok(one.report().headBytes <= maxBytes)
  assert.equal(fill(two, '192.0.2.1', head(4096), 1000).refusal, null)
})

const withFixedLimits: Take = (permit) =>
  permit.takeRequestOfSource(80, 10) ??
  permit.takeRequest() ??
  permit.takeHead(10_000, undefined) ??
  permit.takeTarget(site(1)) ??
  permit.takeFixed('site', 0, 15, 'inflightreq')

test('fixed limits hold across threads, and a release frees all that a permit holds', () => {
  const [one, two] = twoThreads()
  const { permits } = fill(one, '192.0.2.1', withFixedLimits, 4)
  const results = [fill(two, '192.0.2.1', withFixedLimits), fill(one, '192.0.2.2', withFixedLimits)]
  assert.deepEqual(
    results.map((result) => [result.permits.length, result.refusal]),
    [
      [6, 'max-requests-per-source'],
      [5, 'inflightreq'],
    ],
  )
  for (const permit of [...permits, ...results.flatMap((result) => result.permits)]) {
    permit.release()
  }
  assert.deepEqual([one.report().slots, one.report().headBytes], [0, 0])
  assert.equal(fill(two, '192.0.2.1', withFixedLimits).permits.length, 10)
})

test('visitors cannot starve internal calls, nor one internal caller the visitors', () => {
  const [full] = twoThreads()
  assert.equal(fill(full, manySources, request).refusal, 'source-share')
  const { permits } = fill(full, '172.16.0.1', call)
  assert.ok(permits.length >= marginOf(units) / 4 && permits.length < marginOf(units))

  const [flooded] = twoThreads()
  assert.equal(fill(flooded, '172.16.0.1', call).refusal, 'source-share')
  assert.equal(fill(flooded, manySources, request, 1000).refusal, null)
})
