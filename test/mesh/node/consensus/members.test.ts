import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  nextMembershipStep,
  pickSuccessor,
  type MembershipView,
} from '../../../../mesh/node/consensus/conf-reconciler.ts'

interface Given {
  voters: number[]
  learners?: number[]
  managers: number[]
  match?: Record<number, number>
  silent?: number[]
  lastIndex?: number
}

/** Node 1 leads, its log ends at 1000 unless told otherwise. */
function view(given: Given): MembershipView {
  const { voters, learners = [], managers, match = {}, silent = [], lastIndex = 1000 } = given
  const progress = [...voters, ...learners].map((id) => ({
    id,
    match: match[id] ?? 1000,
    isRecentlyActive: !silent.includes(id),
  }))
  const sets = {
    voters: new Set(voters),
    learners: new Set(learners),
    managers: new Set(managers),
  }
  return { self: 1, ...sets, progress, lastIndex }
}

const step = (given: Given): unknown => {
  const found = nextMembershipStep(view(given))
  return found?.kind === 'change' ? found.change : found
}

test('nothing is to be done when Raft and the catalog agree', () => {
  assert.equal(step({ voters: [1, 2, 3], managers: [1, 2, 3] }), null)
})

test('a new manager listens first', () => {
  assert.deepEqual(step({ voters: [1], managers: [1, 2] }), { kind: 'add-learner', node: 2 })
})

test('a learner votes once it has caught up and is heard of', () => {
  const given = { voters: [1], learners: [2], managers: [1, 2] }
  assert.equal(step({ ...given, match: { 2: 500 } }), null)
  assert.equal(step({ ...given, silent: [2] }), null)
  assert.deepEqual(step({ ...given, match: { 2: 950 } }), { kind: 'add-node', node: 2 })
})

test('a learner that never answered has not caught up with a short log', () => {
  const given = { voters: [1], learners: [2], managers: [1, 2], lastIndex: 5 }
  assert.equal(step({ ...given, match: { 2: 0 } }), null)
  assert.deepEqual(step({ ...given, match: { 2: 4 } }), { kind: 'add-node', node: 2 })
})

test('who is no manager goes first, voter or learner', () => {
  const surplus = { voters: [1, 2, 3], managers: [1, 2, 4] }
  assert.deepEqual(step(surplus), { kind: 'remove-node', node: 3 })
  const listening = { voters: [1], learners: [5], managers: [1] }
  assert.deepEqual(step(listening), { kind: 'remove-node', node: 5 })
})

test('a leader that is no manager hands over to the best that is alive', () => {
  const given = { voters: [1, 2, 3], managers: [2, 3], match: { 2: 900, 3: 950 } }
  assert.deepEqual(step(given), { kind: 'transfer', to: 3 })
  assert.deepEqual(step({ ...given, silent: [3] }), { kind: 'transfer', to: 2 })
})

test('the last manager stays, whatever the catalog says', () => {
  assert.equal(step({ voters: [1], managers: [] }), null)
})

test('a learner never succeeds', () => {
  assert.equal(pickSuccessor(view({ voters: [1], learners: [2], managers: [1, 2] })), null)
})

/** Every way in which each of the nodes can be one of `kinds`. */
function* casesOf<T>(count: number, kinds: readonly T[]): Generator<readonly T[]> {
  if (count === 0) return yield []
  for (const rest of casesOf(count - 1, kinds)) for (const kind of kinds) yield [...rest, kind]
}

const kinds = ['voter', 'newcomer'].flatMap((from) =>
  [true, false].flatMap((isManager) =>
    [true, false].map((isAlive) => ({ isVoter: from === 'voter', isManager, isAlive })),
  ),
)

const isMajority = (some: number, of: number): boolean => some * 2 > of

test('whoever is demoted, dead or new: those who answer stay a majority, and Raft gets there', () => {
  let played = 0
  for (const others of casesOf(4, kinds)) {
    const nodes = [{ isVoter: true, isManager: true, isAlive: true }, ...others]
    const ids = nodes.map((_, at) => at + 1)
    const of = (test: (node: (typeof nodes)[number]) => boolean): number[] =>
      ids.filter((id) => test(nodes[id - 1] as (typeof nodes)[number]))
    const [managers, alive] = [of(({ isManager }) => isManager), of(({ isAlive }) => isAlive)]
    const silent = of(({ isAlive }) => !isAlive)
    const answering = (some: readonly number[]): number =>
      some.filter((id) => alive.includes(id)).length
    let voters = of(({ isVoter }) => isVoter)
    let learners: number[] = []
    const canBegin = [voters, managers].every((some) => isMajority(answering(some), some.length))
    if (!canBegin) continue
    played++
    const told = JSON.stringify({ voters, managers, silent })
    for (let steps = 0; steps < 20; steps++) {
      const match = Object.fromEntries(silent.map((id) => [id, 0]))
      const next = nextMembershipStep(view({ voters, learners, managers, silent, match }))
      if (next === null) break
      assert.ok(next.kind === 'change', told)
      const { kind, node } = next.change
      voters = voters.filter((id) => id !== node)
      learners = learners.filter((id) => id !== node)
      if (kind === 'add-node') voters.push(node)
      if (kind === 'add-learner') learners.push(node)
      assert.ok(isMajority(answering(voters), voters.length), `${told}: ${kind} ${node}`)
    }
    const wanted = managers.filter((id) => !learners.includes(id))
    assert.deepEqual(new Set(voters), new Set(wanted), told)
    assert.equal(answering(learners), 0, told)
  }
  assert.ok(played > 500, `${played} cases`)
})

test('while too few answer, nobody is removed', () => {
  assert.equal(step({ voters: [1, 2, 3], managers: [1, 3], silent: [3] }), null)
})

test('who died a moment ago goes before who lives', () => {
  const given = { voters: [1, 2, 3], managers: [1], match: { 3: 990 } }
  assert.deepEqual(step(given), { kind: 'remove-node', node: 3 })
})
