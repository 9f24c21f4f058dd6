import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom, shuffled, type Random } from '#mesh/base/random.ts'
import {
  checkLinearizable,
  type RegisterAction,
  type Operation,
  type RegisterValue,
  type LinearizabilityResult,
} from './linearizability.ts'

const read = (value: RegisterValue): RegisterAction => ({ kind: 'read', value })
const write = (value: RegisterValue): RegisterAction => ({ kind: 'write', value })
const swap = (
  expected: RegisterValue,
  value: RegisterValue,
  isSwapped: boolean | null = true,
): RegisterAction => ({
  kind: 'compare-and-set',
  expected,
  value,
  isSwapped,
})

/** Creates an operation with its call and return times. */
const operation = (
  calledAt: number,
  returnedAt: number,
  action: RegisterAction,
  key = 'k',
): Operation => ({
  key,
  calledAt,
  returnedAt,
  action,
})
const never = Infinity

const resultOf = (...history: Operation[]): LinearizabilityResult['kind'] =>
  checkLinearizable(history).kind

test('accepts a sequential history, and rejects it with a wrong read', () => {
  const history = [
    operation(0, 1, read(null)),
    operation(2, 3, write('a')),
    operation(4, 5, read('a')),
    operation(6, 7, swap('a', 'b')),
    operation(8, 9, swap('a', 'c', false)),
    operation(10, 11, read('b')),
  ]
  assert.equal(resultOf(...history), 'linearizable')
  assert.equal(resultOf(...history, operation(12, 13, read('a'))), 'anomaly')
  assert.equal(resultOf(), 'linearizable')
})

test('reads concurrent with a write may see the old value or the new one', () => {
  const writing = operation(0, 10, write('a'))
  assert.equal(
    resultOf(writing, operation(1, 2, read(null)), operation(3, 4, read('a'))),
    'linearizable',
  )
})

test('once one read saw the new value a later one cannot see the old one', () => {
  const writing = operation(0, 10, write('a'))
  assert.equal(
    resultOf(writing, operation(1, 2, read('a')), operation(3, 4, read(null))),
    'anomaly',
  )
  // Concurrent reads can.
  assert.equal(
    resultOf(writing, operation(1, 4, read('a')), operation(2, 3, read(null))),
    'linearizable',
  )
})

test('detects a stale read after an acknowledged write', () => {
  assert.equal(
    resultOf(operation(0, 1, write('a')), operation(2, 3, write('b')), operation(4, 5, read('a'))),
    'anomaly',
  )
})

test('detects a lost update, where two swaps succeed on the same value', () => {
  const both = [operation(1, 5, swap('a', 'b')), operation(2, 6, swap('a', 'c'))]
  assert.equal(resultOf(operation(0, 0.5, write('a')), ...both), 'anomaly')
  const one = [operation(1, 5, swap('a', 'b')), operation(2, 6, swap('a', 'c', false))]
  assert.equal(resultOf(operation(0, 0.5, write('a')), ...one), 'linearizable')
})

test('detects a swap that failed although the value matched', () => {
  assert.equal(
    resultOf(operation(0, 1, write('a')), operation(2, 3, swap('a', 'b', false))),
    'anomaly',
  )
})

test('detects an acknowledged write that is lost', () => {
  const history = [
    operation(0, 1, write('a')),
    operation(2, 3, swap('a', 'b')),
    operation(4, 5, read('a')),
  ]
  assert.equal(resultOf(...history), 'anomaly')
})

test('detects a value that was never written', () => {
  assert.equal(resultOf(operation(0, 9, write('a')), operation(1, 2, read('ghost'))), 'anomaly')
})

test('an operation of unknown outcome may have happened at once, much later, or never', () => {
  const unknown = operation(0, never, write('a'))
  assert.equal(resultOf(unknown, operation(1, 2, read('a'))), 'linearizable')
  assert.equal(resultOf(unknown, operation(1, 2, read(null))), 'linearizable')
  const late = [
    operation(1, 2, read(null)),
    operation(50, 51, read('a')),
    operation(52, 53, read('a')),
  ]
  assert.equal(resultOf(unknown, ...late), 'linearizable')
})

test('an operation of unknown outcome happens at most once, and not before its call', () => {
  const unknown = operation(0, never, swap('a', 'b', null))
  const seen = [operation(1, 2, read('b')), operation(3, 4, write('a')), operation(5, 6, read('b'))]
  assert.equal(resultOf(operation(-2, -1, write('a')), unknown, ...seen), 'anomaly')
  assert.equal(resultOf(operation(0, 1, read('a')), operation(2, never, write('a'))), 'anomaly')
})

test('a swap of unknown outcome has no effect if the value differs', () => {
  const unknown = operation(2, never, swap('a', 'b', null))
  assert.equal(
    resultOf(operation(0, 1, write('x')), unknown, operation(3, 4, read('x'))),
    'linearizable',
  )
  assert.equal(
    resultOf(operation(0, 1, write('x')), unknown, operation(3, 4, read('b'))),
    'anomaly',
  )
})

test('checks keys independently, and names the key with the anomaly', () => {
  const good = [operation(0, 1, write('a'), 'good'), operation(2, 3, read('a'), 'good')]
  const bad = [operation(0, 1, write('a'), 'bad'), operation(2, 3, read(null), 'bad')]
  const result = checkLinearizable([...good, ...bad])
  assert.equal(result.kind, 'anomaly')
  assert.equal(result.kind === 'anomaly' && result.key, 'bad')
  assert.deepEqual(result.kind === 'anomaly' && result.stuckAt, [bad[1]])
  assert.equal(checkLinearizable(good).kind, 'linearizable')
})

test('honours the initial value', () => {
  const history = [operation(0, 1, read('before'))]
  assert.equal(checkLinearizable(history).kind, 'anomaly')
  assert.equal(checkLinearizable(history, { initial: 'before' }).kind, 'linearizable')
})

test('returns undecided when the time limit is reached', () => {
  // 40 concurrent writes, and a swap that no order of them explains.
  const writes = Array.from({ length: 40 }, (_, at) => operation(0, 100, write(`w${at}`)))
  const history = [...writes, operation(1, 99, swap('ghost', 'x'))]
  assert.equal(checkLinearizable(history, { limitMs: 50 }).kind, 'undecided')
})

interface Generated {
  readonly history: readonly Operation[]
  readonly values: readonly RegisterValue[]
}

/** Generates the history of a correct register with randomly overlapping calls. */
function fromRealRegister(random: Random, count: number): Generated {
  const moments = shuffled(
    Array.from({ length: count }, (_, at) => at),
    random,
  ).toSorted((a, b) => a - b)
  const values: RegisterValue[] = [null]
  let current: RegisterValue = null
  const history = moments.map((moment): Operation => {
    const span = 1 + random.below(6)
    const calledAt = moment - random.below(100 * span) / 100
    const returnedAt = moment + random.below(100 * span) / 100
    const { action, after } = randomAction(random, current, values)
    current = after
    const isUnknown = action.kind !== 'read' && random.below(12) === 0
    return operation(
      calledAt,
      isUnknown ? never : returnedAt,
      isUnknown ? withUnknownOutcome(action) : action,
    )
  })
  return { history: shuffled(history, random), values }
}

const withUnknownOutcome = (action: RegisterAction): RegisterAction =>
  action.kind === 'compare-and-set' ? { ...action, isSwapped: null } : action

function randomAction(
  random: Random,
  current: RegisterValue,
  values: RegisterValue[],
): { action: RegisterAction; after: RegisterValue } {
  const fresh = `v${values.length}`
  switch (random.below(3)) {
    case 0:
      return { action: read(current), after: current }
    case 1:
      values.push(fresh)
      return { action: write(fresh), after: fresh }
    default: {
      values.push(fresh)
      const old = values[random.below(values.length - 1)] ?? null
      const expected = random.below(2) === 0 ? current : old
      const isTaken = expected === current
      return { action: swap(expected, fresh, isTaken), after: isTaken ? fresh : current }
    }
  }
}

test('accepts every history of a correct register', () => {
  for (let seed = 1; seed <= 300; seed++) {
    const random = new SeededRandom(seed)
    const { history } = fromRealRegister(random, 10 + random.below(150))
    assert.equal(checkLinearizable(history).kind, 'linearizable', `seed ${seed}`)
  }
})

/** Changes the result of one operation. */
function mutate({ history, values }: Generated, random: Random): Operation[] | null {
  const completed = history.filter(
    ({ action, returnedAt }) => action.kind !== 'write' && returnedAt !== never,
  )
  const victim = completed[random.below(completed.length)]
  if (victim === undefined) return null
  const { action } = victim
  const others = values.filter((value) => action.kind !== 'read' || value !== action.value)
  const changed: RegisterAction =
    action.kind === 'compare-and-set'
      ? { ...action, isSwapped: action.isSwapped !== true }
      : read(others[random.below(others.length)] ?? null)
  return history.map((each) => (each === victim ? { ...victim, action: changed } : each))
}

test('rejects most histories in which one result was changed', () => {
  let rejected = 0
  let tried = 0
  for (let seed = 1; seed <= 300; seed++) {
    const random = new SeededRandom(seed)
    const mutated = mutate(fromRealRegister(random, 60), random)
    if (mutated === null) continue
    tried++
    if (checkLinearizable(mutated).kind === 'anomaly') rejected++
  }
  assert.ok(tried >= 280, `${tried} tried`)
  assert.ok(rejected >= 0.7 * tried, `${rejected} of ${tried} rejected`)
})

/** A reference implementation that tries every order. */
function isLinearizableByBruteForce(
  history: readonly Operation[],
  state: RegisterValue = null,
): boolean {
  const known = history.filter(({ returnedAt }) => returnedAt !== never)
  if (known.length === 0) return true
  const firstReturn = Math.min(...known.map(({ returnedAt }) => returnedAt))
  return history.some((next, at) => {
    if (next.calledAt > firstReturn) return false
    const rest = history.toSpliced(at, 1)
    const { action } = next
    if (action.kind === 'read') {
      return action.value === state && isLinearizableByBruteForce(rest, state)
    }
    if (action.kind === 'write') return isLinearizableByBruteForce(rest, action.value)
    const holds = action.expected === state
    const fits = action.isSwapped === null || action.isSwapped === holds
    return fits && isLinearizableByBruteForce(rest, holds ? action.value : state)
  })
}

function anySmallHistory(random: Random): Operation[] {
  const value = (): RegisterValue => [null, 'a', 'b'][random.below(3)] ?? null
  return Array.from({ length: 1 + random.below(6) }, () => {
    const calledAt = random.below(12)
    const isUnknown = random.below(4) === 0
    const returnedAt = calledAt + 1 + random.below(8)
    const actions = [
      read(value()),
      write(value()),
      swap(value(), value(), isUnknown ? null : random.below(2) === 0),
    ]
    const action = actions[isUnknown ? 1 + random.below(2) : random.below(3)] as RegisterAction
    return operation(calledAt, isUnknown ? never : returnedAt, action)
  })
}

test('agrees with brute force on small random histories', () => {
  const counts = { linearizable: 0, anomaly: 0, undecided: 0 }
  for (let seed = 1; seed <= 5000; seed++) {
    const history = anySmallHistory(new SeededRandom(seed))
    const { kind } = checkLinearizable(history)
    counts[kind]++
    const expected = isLinearizableByBruteForce(history) ? 'linearizable' : 'anomaly'
    assert.equal(kind, expected, `seed ${seed}: ${JSON.stringify(history)}`)
  }
  assert.ok(counts.linearizable > 500 && counts.anomaly > 500, JSON.stringify(counts))
})

test('checks 10,000 operations on one key within the time limit', () => {
  const { history } = fromRealRegister(new SeededRandom(7), 10_000)
  assert.equal(checkLinearizable(history, { limitMs: 10_000 }).kind, 'linearizable')
})
