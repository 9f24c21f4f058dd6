// The rules of the soak test that depend on times. `test/long/soak/planted.test.ts` shows each check on a real cluster.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkGoals, checkInvariants } from './checks.ts'
import { compareUsage } from './growth.ts'
import { emptyHistory, type HealedState, type Intent, type RoundHistory } from './history.ts'

const write = (task: string, startMs: number, endMs = startMs + 1) => ({
  service: 'db',
  id: startMs,
  task,
  startMs,
  endMs,
})

const broken = (events: Partial<RoundHistory>): string[] =>
  checkInvariants({ ...emptyHistory(), ...events }).map(({ text }) => text)

test('a restore excuses only the writes since its backup began', () => {
  const missingWrites = [write('a', 5), write('a', 15), write('b', 25)]
  const restores = [
    { service: 'db', startMs: 10, endMs: 20 },
    { service: 'other', startMs: 0, endMs: 30 },
  ]
  assert.deepEqual(broken({ missingWrites, restores }), [
    'db lacks write 5 of 00:00:00.006',
    'db lacks write 25 of 00:00:00.026',
  ])
})

test('tasks that write in turns are two writers, and a late confirmation is not', () => {
  const handover = [write('a', 0), write('a', 5, 30), write('b', 10)]
  assert.deepEqual(broken({ writes: handover }), [])
  assert.deepEqual(broken({ writes: [...handover, write('a', 20)] }), [
    'the tasks a and b of db wrote in turns',
  ])
})

const intent = (value: string | null, startMs: number, isAccepted = true): Intent => ({
  key: 'role',
  value,
  startMs,
  endMs: startMs + 10,
  isAccepted,
})

function mayEndAs(role: string, ...intents: Intent[]): boolean {
  const lists = { nodes: [], services: [], networkIds: [], machines: [], operations: [] }
  const state: HealedState = {
    ...lists,
    missing: [],
    exchanges: [],
    findings: [],
    values: { role },
  }
  return checkGoals(state, { ...emptyHistory(), intents }).length === 0
}

test('the last accepted command stands, unless another overlaps it or has an unknown result', () => {
  assert.ok(mayEndAs('b', intent('a', 0), intent('b', 20)))
  assert.ok(!mayEndAs('a', intent('a', 0), intent('b', 20)))
  assert.ok(mayEndAs('a', intent('a', 0), intent('b', 5)))
  assert.ok(mayEndAs('a', intent('a', 0, false), intent('b', 20)))
  assert.ok(mayEndAs('a', intent('b', 0), intent(null, 20)))
  assert.ok(mayEndAs('a', { ...intent('a', 20), endMs: 20 }))
  assert.ok(!mayEndAs('a', intent(null, 0), intent('b', 20)))
})

test('a leak and a replaced process are not level, but a warm-up and a peak are', () => {
  const samples = Array.from({ length: 91 }, (_, minute) => ({
    minute,
    figures: {
      warmUp: Math.min(minute, 20),
      peak: minute === 90 ? 500 : 100,
      leak: 400 + minute,
      ...(minute < 60 && { replaced: 1 }),
    },
  }))
  const grown = compareUsage(samples).flatMap(({ line, isLevel }) => (isLevel ? [] : line))
  assert.deepEqual(grown, ['leak: 425 → 480', 'replaced: 1 → gone'])
  assert.equal(compareUsage([])[0]?.isLevel, false)
})
