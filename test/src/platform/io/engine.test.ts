import assert from 'node:assert/strict'
import { test } from 'node:test'
import { chooseEngine } from '#platform/io/engine.ts'

test('chooses io_uring if it works, and does not probe if epoll is requested', () => {
  const probes: string[] = []
  const probe = (): null => {
    probes.push('probed')
    return null
  }
  assert.equal(chooseEngine('epoll', probe).engine, 'epoll')
  assert.deepEqual(probes, [])
  for (const [engine, reason] of [
    ['auto', 'detected'],
    ['io_uring', 'requested'],
  ] as const) {
    assert.deepEqual(chooseEngine(engine, probe), {
      engine: 'io_uring',
      reason,
      isFallback: false,
    })
  }
})

test('falls back to epoll with a reason if io_uring is unavailable', () => {
  const choice = chooseEngine('io_uring', () => 'io_uring_setup: EPERM')
  assert.deepEqual(choice, {
    engine: 'epoll',
    reason: 'io_uring is unavailable: io_uring_setup: EPERM',
    isFallback: true,
  })
  const { engine, isFallback } = chooseEngine('auto', () => 'io_uring_setup: EPERM')
  assert.deepEqual(
    { engine, isFallback },
    { engine: 'epoll', isFallback: false },
    'auto needs no warning',
  )
})
