import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import type { RotationMark } from '#mesh/catalog/policy.ts'
import type { Change, StoredObject } from '#mesh/catalog/types.ts'
import {
  trustBundle,
  beginRotation,
  clusterCa,
  nextRotationStep,
} from '#model/cluster/ca-rotation.ts'
import type { Cluster } from '#model/docker.ts'
import { project } from '#model/kinds.ts'

const nodes = ['a', 'b', 'c'].map((name) => nodeId(name))

/**
 * A catalog with three nodes and a CA. All rotation state is in the catalog, as for a new leader.
 */
class RotationFixture {
  readonly catalog = new CatalogView()
  readonly marks = new Map<NodeId, RotationMark>()
  readonly down = new Set<NodeId>()
  nowMs = 1_000_000
  #index = 0

  constructor() {
    for (const id of nodes) this.#put('node', id, { Spec: {}, Description: {}, Status: {} })
    const JoinSecrets = { Manager: 'm0', Worker: 'w0' }
    const Secrets = { CaKeyPem: 'key 0', JoinSecrets, GossipKeys: ['g'] }
    this.#put('cluster', 'c', { Spec: {}, CaCertificatePem: 'root 0', Secrets })
  }

  get cluster(): Cluster {
    return this.catalog.list('cluster')[0]?.body as unknown as Cluster
  }

  begin(number: number, signerPem = `root ${number}`): void {
    const names = { id: `r${number}`, rootPem: `root ${number}`, keyPem: `key ${number}` }
    const next = { ...names, signerPem, crossPem: `cross ${number}` }
    this.#put('cluster', 'c', beginRotation(this.cluster, next, this.nowMs))
  }

  due(): readonly Change[] {
    return nextRotationStep(this.catalog, {
      nowMs: this.nowMs,
      markOf: (node) => this.marks.get(node) ?? null,
      isDown: (node) => this.down.has(node),
      joinSecrets: { manager: 'm1', worker: 'w1' },
    })
  }

  /** Applies the next step as the leader would. Returns false if none is due. */
  advance(): boolean {
    const [change] = this.due()
    if (change === undefined) return false
    assert.ok(change.kind === 'update')
    assert.equal(change.ifVersion, this.catalog.list('cluster')[0]?.version)
    this.#put('cluster', 'c', change.object.body as object)
    return true
  }

  /** Reports that a node has completed the current step. */
  mark(node: NodeId): void {
    const { rotation } = trustBundle(this.catalog) ?? { rotation: null }
    if (rotation !== null) this.marks.set(node, rotation)
  }

  #put(kind: string, id: string, body: object): void {
    const index = ++this.#index
    const times = { version: index, createdAtMs: 0, updatedAtMs: 0 }
    const stored: StoredObject = { kind, id, claims: [], body: body as never, ...times }
    this.catalog.apply({ index, reset: false, upserts: [stored], removals: [] })
  }
}

test('trusts the new root before it issues, and drops the old one after all nodes renewed', () => {
  const fixture = new RotationFixture()
  assert.equal(fixture.advance(), false)
  fixture.begin(1)
  assert.equal(clusterCa(fixture.catalog)?.signerPem, 'root 0')
  assert.deepEqual(trustBundle(fixture.catalog)?.trustedPem, ['root 0', 'root 1'])
  for (const step of ['trust', 'issue']) {
    fixture.nowMs += 10_000
    for (const node of nodes) {
      assert.equal(fixture.advance(), false, `${step}: ${node} has not completed the step`)
      fixture.mark(node)
    }
    assert.equal(fixture.advance(), true)
    if (step === 'issue') break
    const ca = clusterCa(fixture.catalog)
    assert.deepEqual([ca?.signerPem, ca?.caKeyPem], ['root 1', 'key 1'])
    assert.deepEqual([ca?.caCertificatePem, ca?.chainPem], ['root 0', ['cross 1']])
  }
  const { trustedPem, chainPem, caKeyPem, joinSecrets } = clusterCa(fixture.catalog) ?? {}
  assert.deepEqual([trustedPem, chainPem, caKeyPem], [['root 1'], ['cross 1'], 'key 1'])
  assert.deepEqual(joinSecrets, { manager: 'm1', worker: 'w1' })
  assert.equal(JSON.stringify(fixture.cluster).includes('key 0'), false, 'the old key is gone')
  assert.equal(fixture.advance(), false)
})

test('ignores progress reports about another rotation or an earlier step', () => {
  const fixture = new RotationFixture()
  fixture.begin(1)
  for (const node of nodes) fixture.marks.set(node, { id: 'r0', step: 'issue' })
  fixture.nowMs += 10_000
  assert.equal(fixture.advance(), false)
  for (const node of nodes) fixture.mark(node)
  assert.equal(fixture.advance(), true)
  fixture.nowMs += 10_000
  assert.equal(fixture.advance(), false, 'they trust, but have no new certificate')
})

test('waits 15 s for a node that is down, and 5 min for one that makes no progress', () => {
  for (const [isDown, waitMs] of [
    [true, 15_000],
    [false, 300_000],
  ] as const) {
    const fixture = new RotationFixture()
    fixture.begin(1)
    const [late = nodeId(''), ...others] = nodes
    if (isDown) fixture.down.add(late)
    for (const node of others) fixture.mark(node)
    fixture.nowMs += waitMs - 1
    assert.equal(fixture.advance(), false)
    fixture.nowMs += 1
    assert.equal(fixture.advance(), true)
  }
})

test('signs with the intermediate, and bounds the chain of cross-signed certificates', () => {
  const fixture = new RotationFixture()
  for (let number = 1; number <= 8; number++) {
    fixture.begin(number, `signer ${number}`)
    for (const _ of ['trust', 'issue']) {
      fixture.nowMs += 400_000
      assert.equal(fixture.advance(), true)
      assert.equal(clusterCa(fixture.catalog)?.signerPem, `signer ${number}`)
    }
  }
  const chain = clusterCa(fixture.catalog)?.chainPem
  assert.deepEqual(chain, ['signer 8', 'cross 8', 'signer 7', 'cross 7', 'signer 6'])
})

test('a worker sees the trusted roots at every step, and never a key', () => {
  const fixture = new RotationFixture()
  fixture.begin(1, 'signer 1')
  for (const step of ['trust', 'issue', 'done']) {
    const worker = new CatalogView()
    const upserts = project(fixture.catalog, nodeId('a'))
    worker.apply({ index: 1, reset: true, upserts, removals: [] })
    assert.deepEqual(trustBundle(worker), trustBundle(fixture.catalog), step)
    assert.equal(clusterCa(worker), null)
    assert.doesNotMatch(JSON.stringify(upserts), /key \d/)
    fixture.nowMs += 400_000
    fixture.advance()
  }
})

test('nodes that follow the rotation always trust each other, in 300 random orders', () => {
  for (let seed = 1; seed <= 300; seed++) {
    const random = new SeededRandom(seed)
    const fixture = new RotationFixture()
    /** For each node, the roots that it trusts and the issuer of its certificate. */
    const held = new Map(nodes.map((id) => [id, { trusts: ['root 0'], issuer: 'root 0' }]))
    fixture.begin(1)
    for (let round = 0; round < 400 && fixture.cluster.CaRotation !== undefined; round++) {
      fixture.nowMs += random.below(3000)
      const node = nodes[random.below(nodes.length)] ?? nodeId('')
      if (random.below(20) === 0 && fixture.down.size === 0) fixture.down.add(node)
      else if (random.below(10) === 0) fixture.down.clear()
      const trust = trustBundle(fixture.catalog)
      assert.ok(trust !== null)
      if (!fixture.down.has(node)) {
        const before = held.get(node)
        const isLate = random.below(2) === 0 && before !== undefined
        const issuer = isLate ? before.issuer : trust.signerPem
        held.set(node, { trusts: [...trust.trustedPem], issuer })
        if (trust.rotation?.step === 'trust' || issuer === trust.signerPem) fixture.mark(node)
      }
      fixture.advance()
      const up = nodes.filter((id) => !fixture.down.has(id) && fixture.marks.has(id))
      const ca = clusterCa(fixture.catalog)
      const isEnding = fixture.cluster.CaRotation === undefined
      for (const id of isEnding ? [] : up) {
        const roots = held.get(id)?.trusts ?? []
        const isReached = up.every((other) => roots.includes(held.get(other)?.issuer ?? ''))
        assert.ok(isReached, `seed ${seed}: ${id} rejects an up-to-date node`)
      }
      assert.ok(ca !== null)
    }
    assert.equal(fixture.cluster.CaRotation, undefined, `seed ${seed}: the rotation completes`)
    assert.deepEqual(clusterCa(fixture.catalog)?.chainPem, ['cross 1'])
  }
})
