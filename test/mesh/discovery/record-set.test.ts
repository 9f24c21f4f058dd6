import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import type { Json } from '#mesh/base/json.ts'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { discoveryDefaults, restoringKey, type DiscoveryOptions } from '#mesh/discovery/limits.ts'
import { RecordSet } from '#mesh/discovery/record-set.ts'
import type { VersionRange } from '#mesh/discovery/types.ts'

const idOf = (name: string): NodeId => nodeId(name.padEnd(25, '0'))
const a = idOf('a')
const b = idOf('b')
const c = idOf('c')
const unlimitedBytes = 1_000_000

function setOf(self: NodeId, epoch = 1000, options: Partial<DiscoveryOptions> = {}): RecordSet {
  return new RecordSet({
    self,
    epoch,
    options: { ...discoveryDefaults, ...options },
    isMember: () => true,
  })
}

/** Returns the keys and values that `set` holds for one writer. */
function valuesOf(set: RecordSet, node: NodeId): Record<string, Json> {
  const records = set.records().filter((record) => record.node === node)
  return Object.fromEntries(records.map(({ key, value }) => [key, value]))
}

/** Runs one direction of anti-entropy, and returns the number of ranges that `to` received. */
function pull(to: RecordSet, from: RecordSet, nowMs = 0): number {
  const { ranges } = from.deltaFor(to.digest(), { maxBytes: unlimitedBytes })
  for (const range of ranges) to.merge(range, nowMs)
  return ranges.length
}

test('a record replicates with its version, and an unchanged value is not published again', () => {
  const one = setOf(a)
  const two = setOf(b)
  assert.equal(one.publish('x', { port: 1 }, 0).kind, 'published')
  assert.equal(one.publish('x', { port: 1 }, 0).kind, 'unchanged')
  one.publish('x', { port: 2 }, 0)
  for (const range of one.localChangesSince(0, unlimitedBytes)) two.merge(range, 0)
  assert.deepEqual(two.records(), [
    { node: a, epoch: 1000, version: 2, key: 'x', value: { port: 2 } },
  ])
  assert.equal(pull(two, one), 0)
})

test('a lost range leaves a gap, which any other node can fill', () => {
  const one = setOf(a)
  const two = setOf(b)
  const three = setOf(c)
  for (const key of ['x', 'y', 'z']) one.publish(key, key, 0)
  const ranges = one.localChangesSince(0, 1)
  assert.equal(ranges.length, 3)
  for (const range of ranges) three.merge(range, 0)
  for (const range of [ranges[2], ranges[0]]) if (range !== undefined) two.merge(range, 0)
  assert.deepEqual(two.writersWithGaps(), [a])
  assert.deepEqual(valuesOf(two, a), { x: 'x', z: 'z' })
  pull(two, three)
  assert.deepEqual([two.writersWithGaps(), valuesOf(two, a)], [[], { x: 'x', y: 'y', z: 'z' }])
})

test('reordered and duplicated ranges converge to the same records', async () => {
  const one = setOf(a)
  const ranges: VersionRange[] = []
  for (let at = 0; at < 20; at++) {
    one.publish(`k${at % 7}`, at < 18 ? at : null, 0)
    ranges.push(...one.localChangesSince(at, unlimitedBytes))
  }
  await fc.assert(
    fc.property(fc.shuffledSubarray([...ranges, ...ranges], { minLength: 12 }), (order) => {
      const two = setOf(b)
      for (const range of [...order, ...ranges.toReversed()]) two.merge(range, 0)
      assert.deepEqual(valuesOf(two, a), valuesOf(one, a))
      assert.deepEqual([two.writersWithGaps(), pull(two, one)], [[], 0])
    }),
    { numRuns: 50 },
  )
})

test('a broadcast range does not delete a key that a later version overwrites', () => {
  const one = setOf(a)
  const two = setOf(b)
  one.publish('x', 1, 0)
  pull(two, one)
  one.publish('y', 1, 0)
  one.publish('x', 2, 0)
  const [first] = one.localChangesSince(0, 1)
  assert.ok(first !== undefined && first.through === 2)
  two.merge(first, 0)
  assert.deepEqual(valuesOf(two, a), { x: 1, y: 1 })
})

test('a deletion replicates, even after its tombstone has been purged', () => {
  const one = setOf(a)
  const two = setOf(b)
  const away = setOf(c)
  for (const key of ['x', 'y']) one.publish(key, 1, 0)
  for (const other of [two, away]) pull(other, one)
  one.publish('x', null, 0)
  const [range] = one.localChangesSince(2, unlimitedBytes)
  assert.ok(range !== undefined)
  assert.deepEqual(two.merge(range, 0), {
    kind: 'merged',
    changed: [{ node: a, epoch: 1000, version: 3, key: 'x', value: null }],
    droppedKeys: [],
  })
  for (const set of [one, two]) set.tick(discoveryDefaults.tombstoneMs)
  pull(away, two, 70_000)
  assert.deepEqual(valuesOf(away, a), { y: 1 })
})

test('a deletion replicates through a node that never saw its tombstone', () => {
  const one = setOf(a)
  const late = setOf(b)
  const away = setOf(c)
  one.publish('x', 1, 0)
  pull(away, one)
  one.publish('x', null, 0)
  one.tick(discoveryDefaults.tombstoneMs)
  pull(late, one)
  pull(away, late)
  assert.deepEqual(valuesOf(away, a), {})
})

test('a broadcast leaves a gap for a tombstone that was purged before it', () => {
  const one = setOf(a)
  const two = setOf(b)
  one.publish('x', 1, 0)
  pull(two, one)
  one.publish('x', null, 0)
  one.tick(discoveryDefaults.tombstoneMs)
  one.publish('y', 1, 0)
  for (const range of one.localChangesSince(1, unlimitedBytes)) two.merge(range, 0)
  assert.deepEqual(two.writersWithGaps(), [a])
  pull(two, one)
  assert.deepEqual(valuesOf(two, a), { y: 1 })
})

test('a tombstone beyond a gap stays until the gap is filled', () => {
  const one = setOf(a)
  const two = setOf(b)
  const behind = setOf(c)
  one.publish('x', 1, 0)
  pull(behind, one)
  one.publish('x', null, 0)
  for (const range of one.localChangesSince(1, unlimitedBytes)) two.merge(range, 0)
  two.tick(discoveryDefaults.tombstoneMs)
  pull(two, behind)
  assert.deepEqual([two.writersWithGaps(), valuesOf(two, a)], [[], {}])
})

test('records of an earlier epoch expire after the grace period, unless they are republished', () => {
  const before = setOf(a, 1000)
  const two = setOf(b)
  for (const key of ['kept', 'dropped']) before.publish(key, 'old', 0)
  pull(two, before)
  const after = setOf(a, 2000)
  after.publish('kept', 'new', 0)
  pull(two, after, 5000)
  assert.deepEqual(valuesOf(two, a), { kept: 'new', dropped: 'old' })
  assert.deepEqual(two.tick(5000 + discoveryDefaults.restartGraceMs - 1), [])
  const deleted = two.tick(5000 + discoveryDefaults.restartGraceMs)
  assert.deepEqual(deleted, [{ node: a, epoch: 1000, version: 2, key: 'dropped', value: null }])
  assert.deepEqual(valuesOf(two, a), { kept: 'new' })
})

for (const isFinished of [true, false]) {
  test(`old records stay while their writer restores them, ${isFinished ? 'until it is done' : 'within a bound'}`, () => {
    const { restartGraceMs, maxRestoreMs } = discoveryDefaults
    const before = setOf(a, 1000)
    const after = setOf(a, 2000)
    const two = setOf(b)
    before.publish('x', 'old', 0)
    pull(two, before)
    after.publish(restoringKey, true, 0)
    pull(two, after, 0)
    const lastMs = isFinished ? 30_000 : maxRestoreMs - 1
    for (const atMs of [10_000, lastMs]) assert.deepEqual(two.tick(atMs), [])
    if (isFinished) after.publish(restoringKey, null, lastMs)
    pull(two, after, lastMs)
    assert.deepEqual(two.tick(lastMs + restartGraceMs - 1), [])
    assert.deepEqual(
      two.tick(lastMs + restartGraceMs).map(({ key }) => key),
      ['x'],
    )
  })
}

test('a restart without new records expires the old ones', () => {
  const before = setOf(a, 1000)
  const two = setOf(b)
  before.publish('x', 1, 0)
  pull(two, before)
  assert.equal(pull(two, setOf(a, 2000), 0), 1)
  two.tick(discoveryDefaults.restartGraceMs)
  assert.deepEqual(two.records(), [])
  pull(two, before)
  assert.deepEqual(two.records(), [], 'an older epoch is ignored')
})

test('a node whose clock went back bumps its epoch past the previous one', () => {
  const before = setOf(a, 9000)
  const two = setOf(b)
  before.publish('x', 'old', 0)
  pull(two, before)
  const after = setOf(a, 1000)
  after.publish('x', 'new', 0)
  for (const range of two.deltaFor(after.digest(), { maxBytes: unlimitedBytes }).ranges) {
    after.merge(range, 0)
  }
  assert.equal(after.epoch, 9001)
  pull(two, after)
  assert.deepEqual(valuesOf(two, a), { x: 'new' })
})

test('ignores records of non-members, and drops those of a removed member', () => {
  const members = new Set([a, b])
  const isMember = (node: NodeId): boolean => members.has(node)
  const two = new RecordSet({ self: b, epoch: 1, options: discoveryDefaults, isMember })
  const one = setOf(a)
  const nonMember = setOf(c)
  one.publish('x', 1, 0)
  nonMember.publish('x', 1, 0)
  pull(two, one)
  for (const range of nonMember.localChangesSince(0, unlimitedBytes)) {
    assert.deepEqual(two.merge(range, 0), { kind: 'not-a-member' })
  }
  assert.deepEqual(
    two.records().map(({ node }) => node),
    [a],
  )
  members.delete(a)
  assert.deepEqual(two.tick(0), [{ node: a, epoch: 1000, version: 1, key: 'x', value: null }])
  assert.deepEqual(two.records(), [])
})

test('publishing beyond a limit is refused with the reason', () => {
  const set = setOf(a, 1, { maxRecordsPerNode: 2, maxKeyBytes: 4, maxValueBytes: 20 })
  const publish = (key: string, value: Json): string => {
    const result = set.publish(key, value, 0)
    return result.kind === 'refused' ? result.reason : result.kind
  }
  assert.equal(publish('äää', 1), 'key-too-long')
  assert.equal(publish('x', 'y'.repeat(19)), 'value-too-long')
  assert.deepEqual(
    [publish('x', 1), publish('y', 1), publish('z', 1)],
    ['published', 'published', 'full'],
  )
  assert.equal(publish('x', null), 'published')
})

test('the records of a writer that ignores the limits stay bounded', () => {
  const set = setOf(b, 1, { maxRecordsPerNode: 10 })
  const records = Array.from({ length: 1000 }, (_, at) => ({
    version: at + 1,
    key: `k${at}`,
    value: at,
  }))
  set.merge({ node: a, epoch: 1, since: 0, through: 1000, isComplete: true, records }, 0)
  assert.ok(set.records().length <= 20)
})

test('a delta holds as many complete ranges as fit, and at least one', () => {
  const hub = setOf(idOf('h'))
  for (let at = 0; at < 10; at++) {
    const writer = setOf(idOf(`w${at}`))
    for (let key = 0; key < 20; key++) writer.publish(`k${key}`, 'x'.repeat(100), 0)
    pull(hub, writer)
  }
  const reader = setOf(a)
  let rounds = 0
  for (let isComplete = false; !isComplete; rounds++) {
    assert.ok(rounds < 20)
    const missing = hub.deltaFor(reader.digest(), { maxBytes: 7000 })
    isComplete = missing.isComplete
    for (const range of missing.ranges) reader.merge(range, 0)
  }
  assert.ok(rounds > 2)
  assert.equal(reader.records().length, 200)
})

test('all replicas converge after any sequence of writes, losses, restarts and syncs', async () => {
  const names = ['a', 'b', 'c']
  const action = fc.record({
    kind: fc.constantFrom('publish', 'publish', 'delete', 'broadcast', 'pull', 'restart', 'wait'),
    index: fc.nat(2),
    other: fc.nat(2),
    key: fc.constantFrom('x', 'y', 'z'),
  })
  await fc.assert(
    fc.property(fc.array(action, { maxLength: 80, size: 'max' }), (actions) => {
      let nowMs = 0
      const broadcastThrough = names.map(() => 0)
      const sets = names.map((name) => setOf(idOf(name), 1))
      for (const { kind, index, other, key } of actions) {
        const set = sets[index] as RecordSet
        nowMs += 100
        if (kind === 'publish') set.publish(key, nowMs, nowMs)
        if (kind === 'delete') set.publish(key, null, nowMs)
        if (kind === 'pull') pull(set, sets[other] as RecordSet, nowMs)
        if (kind === 'wait') nowMs += 40_000
        if (kind === 'wait') for (const one of sets) one.tick(nowMs)
        if (kind === 'restart') {
          sets[index] = setOf(idOf(names[index] ?? ''), nowMs)
          broadcastThrough[index] = 0
        }
        if (kind === 'broadcast') {
          const changes = set.localChangesSince(broadcastThrough[index] ?? 0, 40)
          broadcastThrough[index] = changes.at(-1)?.through ?? 0
          // Only one node receives the broadcast.
          if (other !== index) for (const one of changes) sets[other]?.merge(one, nowMs)
        }
      }
      for (let round = 0; round < 3; round++) {
        for (const to of sets) for (const from of sets) if (to !== from) pull(to, from, nowMs)
      }
      for (const set of sets) set.tick(nowMs + discoveryDefaults.restartGraceMs)
      for (const [at, writer] of sets.entries()) {
        const node = idOf(names[at] ?? '')
        for (const set of sets) assert.deepEqual(valuesOf(set, node), valuesOf(writer, node))
      }
    }),
    { numRuns: 300 },
  )
})
