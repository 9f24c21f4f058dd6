import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  nextMembershipStep,
  pickSuccessor,
  type MembershipView,
} from '#mesh/node/consensus/conf-reconciler.ts'

interface ViewOptions {
  voters: number[]
  learners?: number[]
  managers: number[]
  match?: Record<number, number>
  inactive?: number[]
  lastIndex?: number
}

/** Builds the view of leader 1, whose log ends at index 1000 by default. */
function view(options: ViewOptions): MembershipView {
  const { voters, learners = [], managers, match = {}, inactive = [], lastIndex = 1000 } = options
  const progress = [...voters, ...learners].map((id) => ({
    id,
    match: match[id] ?? 1000,
    isRecentlyActive: !inactive.includes(id),
  }))
  const sets = {
    voters: new Set(voters),
    learners: new Set(learners),
    managers: new Set(managers),
  }
  return { self: 1, ...sets, progress, lastIndex }
}

const step = (options: ViewOptions): unknown => {
  const next = nextMembershipStep(view(options))
  return next?.kind === 'change' ? next.change : next
}

test('does nothing when Raft’s configuration matches the catalog', () => {
  assert.equal(step({ voters: [1, 2, 3], managers: [1, 2, 3] }), null)
})

test('adds a new manager as a learner', () => {
  assert.deepEqual(step({ voters: [1], managers: [1, 2] }), { kind: 'add-learner', node: 2 })
})

test('promotes a learner that is active and has caught up', () => {
  const options = { voters: [1], learners: [2], managers: [1, 2] }
  assert.equal(step({ ...options, match: { 2: 500 } }), null)
  assert.equal(step({ ...options, inactive: [2] }), null)
  assert.deepEqual(step({ ...options, match: { 2: 950 } }), { kind: 'add-node', node: 2 })
})

test('does not promote a learner that never responded, even with a short log', () => {
  const options = { voters: [1], learners: [2], managers: [1, 2], lastIndex: 5 }
  assert.equal(step({ ...options, match: { 2: 0 } }), null)
  assert.deepEqual(step({ ...options, match: { 2: 4 } }), { kind: 'add-node', node: 2 })
})

test('removes voters and learners that are not managers before adding any', () => {
  const surplus = { voters: [1, 2, 3], managers: [1, 2, 4] }
  assert.deepEqual(step(surplus), { kind: 'remove-node', node: 3 })
  const surplusLearner = { voters: [1], learners: [5], managers: [1] }
  assert.deepEqual(step(surplusLearner), { kind: 'remove-node', node: 5 })
})

test('a demoted leader transfers leadership to the active voter with the longest log', () => {
  const options = { voters: [1, 2, 3], managers: [2, 3], match: { 2: 900, 3: 950 } }
  assert.deepEqual(step(options), { kind: 'transfer', to: 3 })
  assert.deepEqual(step({ ...options, inactive: [3] }), { kind: 'transfer', to: 2 })
})

test('never removes the last voter', () => {
  assert.equal(step({ voters: [1], managers: [] }), null)
})

test('never picks a learner as successor', () => {
  assert.equal(pickSuccessor(view({ voters: [1], learners: [2], managers: [1, 2] })), null)
})

/** Yields every assignment of `kinds` to `count` nodes. */
function* casesOf<T>(count: number, kinds: readonly T[]): Generator<readonly T[]> {
  if (count === 0) return yield []
  for (const rest of casesOf(count - 1, kinds)) for (const kind of kinds) yield [...rest, kind]
}

const kinds = ['voter', 'joining'].flatMap((from) =>
  [true, false].flatMap((isManager) =>
    [true, false].map((isAlive) => ({ isVoter: from === 'voter', isManager, isAlive })),
  ),
)

const isMajority = (some: number, of: number): boolean => some * 2 > of

test('converges and keeps a live majority for any mix of demoted, dead and new nodes', () => {
  let cases = 0
  for (const others of casesOf(4, kinds)) {
    const nodes = [{ isVoter: true, isManager: true, isAlive: true }, ...others]
    const ids = nodes.map((_, at) => at + 1)
    const of = (test: (node: (typeof nodes)[number]) => boolean): number[] =>
      ids.filter((id) => test(nodes[id - 1] as (typeof nodes)[number]))
    const managers = of(({ isManager }) => isManager)
    const alive = of(({ isAlive }) => isAlive)
    const inactive = of(({ isAlive }) => !isAlive)
    const countAlive = (some: readonly number[]): number =>
      some.filter((id) => alive.includes(id)).length
    let voters = of(({ isVoter }) => isVoter)
    let learners: number[] = []
    const canBegin = [voters, managers].every((some) => isMajority(countAlive(some), some.length))
    if (!canBegin) continue
    cases++
    const description = JSON.stringify({ voters, managers, silent: inactive })
    for (let steps = 0; steps < 20; steps++) {
      const match = Object.fromEntries(inactive.map((id) => [id, 0]))
      const next = nextMembershipStep(view({ voters, learners, managers, inactive, match }))
      if (next === null) break
      assert.ok(next.kind === 'change', description)
      const { kind, node } = next.change
      voters = voters.filter((id) => id !== node)
      learners = learners.filter((id) => id !== node)
      if (kind === 'add-node') voters.push(node)
      if (kind === 'add-learner') learners.push(node)
      assert.ok(isMajority(countAlive(voters), voters.length), `${description}: ${kind} ${node}`)
    }
    const wanted = managers.filter((id) => !learners.includes(id))
    assert.deepEqual(new Set(voters), new Set(wanted), description)
    assert.equal(countAlive(learners), 0, description)
  }
  assert.ok(cases > 500, `${cases} cases`)
})

test('removes no voter if the remaining ones would lack a quorum', () => {
  assert.equal(step({ voters: [1, 2, 3], managers: [1, 3], inactive: [3] }), null)
})

test('removes a lagging voter, which may have just failed, before a current one', () => {
  const options = { voters: [1, 2, 3], managers: [1], match: { 3: 990 } }
  assert.deepEqual(step(options), { kind: 'remove-node', node: 3 })
})
