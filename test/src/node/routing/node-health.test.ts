import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import { FlapDamper, type NodeHealth } from '#node/routing/node-health.ts'

const id = nodeId('n'.repeat(25))

/** Drives a `FlapDamper` with the membership state of one node over time. */
class ObservedNode {
  readonly #damper = new FlapDamper()
  readonly #dataPath = new Map([[id, false]])
  /** The sequence of damped health values, without repetitions. */
  readonly changes: NodeHealth[] = []
  state: MemberState = 'alive'
  nowMs = 0

  set isDataPathUp(isUp: boolean) {
    this.#dataPath.set(id, isUp)
  }

  get health(): NodeHealth {
    return this.#damper.healthOf(id)
  }

  /** Updates the damper now, and again whenever it asks for it within `ms`. */
  advance(ms: number, state: MemberState = this.state): this {
    this.state = state
    const untilMs = this.nowMs + ms
    for (;;) {
      const waitMs = this.#update()
      if (waitMs === null || this.nowMs + waitMs > untilMs) break
      this.nowMs += waitMs
    }
    this.nowMs = untilMs
    return this
  }

  #update(): number | null {
    const meta = { name: 'n', gossipAddress: '', controlAddress: '', dataPathAddress: '' }
    const member: Member = { id, state: this.state, incarnation: 1, meta, sinceMs: 0 }
    const empty = new Map<never, never>()
    const others = {
      tasks: empty,
      containers: empty,
      volumes: empty,
      nodes: empty,
      contacts: empty,
    }
    const observed = { members: new Map([[id, member]]), ...others, dataPath: this.#dataPath }
    const waitMs = this.#damper.update(observed, this.nowMs, 15_000)
    if (this.changes.at(-1) !== this.health) this.changes.push(this.health)
    return waitMs
  }
}

test('ignores a suspicion that is refuted quickly, and degrades on a lasting one', () => {
  const node = new ObservedNode()
  for (let time = 0; time < 50; time++) node.advance(900, 'alive').advance(200, 'suspect')
  assert.deepEqual(node.changes, ['healthy'])
  node.advance(400, 'suspect')
  assert.equal(node.health, 'degraded')
})

test('marks a dead node silent at once, or degraded if its data path responds', () => {
  const node = new ObservedNode()
  node.advance(1000).advance(0, 'suspect').advance(0, 'dead')
  assert.equal(node.health, 'silent')
  node.isDataPathUp = true
  node.advance(0)
  assert.equal(node.health, 'degraded')
})

test('a node is lost only after an unbroken silence', () => {
  const node = new ObservedNode()
  node.advance(1000).advance(14_999, 'dead').advance(100, 'alive').advance(14_999, 'dead')
  assert.deepEqual(node.changes, ['healthy', 'silent', 'degraded', 'silent'])
  assert.equal(node.advance(1).health, 'lost')
  assert.equal(node.advance(0, 'alive').health, 'degraded')
})

test('keeps a recovered node degraded for the hold time', () => {
  const node = new ObservedNode()
  node.advance(1000).advance(5000, 'dead').advance(100, 'alive')
  assert.equal(node.health, 'degraded')
  node.advance(3000)
  assert.equal(node.health, 'healthy')
})

test('extends the hold time with each flap, and resets it after a stable period', () => {
  const node = new ObservedNode()
  node.advance(1000)
  for (let time = 0; time < 100; time++) node.advance(3000, 'dead').advance(3000, 'alive')
  const recoveries = node.changes.filter((health) => health === 'healthy').length
  assert.ok(recoveries <= 3, `${recoveries} recoveries in ten minutes`)
  node.advance(40_000)
  assert.equal(node.health, 'healthy')
  node.advance(70_000).advance(0).advance(1000, 'dead').advance(3000, 'alive')
  assert.equal(node.health, 'healthy', 'the flap count was reset')
})
