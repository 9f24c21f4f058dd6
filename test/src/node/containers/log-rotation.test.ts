import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withLogLimits } from '#node/containers/docker/log-rotation.ts'

const json = (Options: Record<string, string> = {}) => ({ Name: 'json-file', Options })
const limits = { 'max-size': '20m', 'max-file': '5' }

test('limits a json-file log without a size, and keeps its other options', () => {
  assert.deepEqual(withLogLimits(null, json()), json(limits))
  assert.deepEqual(
    withLogLimits({ Options: { tag: 'a' } }, json({ 'max-file': '2' })),
    json({ ...limits, 'max-file': '2', tag: 'a' }),
  )
  // The engine's options are those of another driver.
  const local = { Name: 'local', Options: { 'max-size': '1g' } }
  assert.deepEqual(withLogLimits(json(), local), json(limits))
})

test('leaves a log alone if the service or the engine sets a size or another driver', () => {
  assert.equal(withLogLimits(null, json({ 'max-size': '1g' })), null)
  assert.equal(withLogLimits(null, { Name: 'journald' }), null)
  for (const driver of [json({ 'max-size': '1g' }), { Name: 'none' }]) {
    assert.equal(withLogLimits(driver, json()), driver)
  }
})
