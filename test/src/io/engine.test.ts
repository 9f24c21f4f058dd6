import assert from 'node:assert/strict'
import { test } from 'node:test'
import { chooseEngine } from '../../../src/io/engine.ts'

test('there is a ring where the kernel allows it, and nobody asks it who wants none', () => {
  const asked: string[] = []
  const refusal = (): null => {
    asked.push('probed')
    return null
  }
  assert.equal(chooseEngine('node', refusal).engine, 'node')
  assert.deepEqual(asked, [])
  for (const [engine, because] of [
    ['auto', 'the kernel allows it'],
    ['io_uring', 'asked for'],
  ] as const) {
    assert.deepEqual(chooseEngine(engine, refusal), {
      engine: 'io_uring',
      because,
      isFallback: false,
    })
  }
})

test('where there is no ring, the sockets of Node take over and say why', () => {
  const choice = chooseEngine('io_uring', () => 'io_uring_setup: EPERM')
  assert.deepEqual(choice, {
    engine: 'node',
    because: 'no ring: io_uring_setup: EPERM',
    isFallback: true,
  })
  const { engine, isFallback } = chooseEngine('auto', () => 'io_uring_setup: EPERM')
  assert.deepEqual(
    { engine, isFallback },
    { engine: 'node', isFallback: false },
    'nothing to warn of',
  )
})
