import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { CongestionState } from '#platform/io/loop.ts'
import { WriteBudget } from '#ingress/tls/write-budget.ts'

function budgetOn(...states: readonly Omit<CongestionState, 'unackedSegments' | 'losses'>[]) {
  const remaining = states.map((state) => ({ ...state, unackedSegments: 0, losses: 0 }))
  const limits: number[] = []
  const budget = new WriteBudget({
    congestionState: () => remaining.shift() ?? null,
    limitUnsent: (bytes) => void limits.push(bytes),
  })
  return { budget, limits }
}

for (const [path, state, bytes] of [
  ['100 Mbit/s', { windowBytes: 500_000, rttMs: 40 }, 62_500],
  ['a lossy link', { windowBytes: 15_000, rttMs: 40 }, 4096],
  ['an idle LAN', { windowBytes: 15_000, rttMs: 0 }, 60_000],
  ['a fast LAN', { windowBytes: 1_000_000, rttMs: 0.5 }, 512 * 1024],
] as const) {
  test(`sizes a write on ${path}, and lets the kernel hold two`, () => {
    const { budget, limits } = budgetOn(state)
    assert.deepEqual([budget.bytes, limits], [bytes, [2 * bytes]])
  })
}

test('measures again only after a full budget was written', () => {
  const { budget } = budgetOn({ windowBytes: 50_000, rttMs: 5 }, { windowBytes: 20_000, rttMs: 5 })
  assert.equal(budget.bytes, 50_000)
  budget.countWrite(49_999)
  assert.equal(budget.bytes, 50_000)
  budget.countWrite(1)
  assert.equal(budget.bytes, 20_000)
})

test('sets no limit without the figures of the kernel', () => {
  const { budget, limits } = budgetOn()
  assert.deepEqual([budget.bytes, limits], [512 * 1024, []])
})
