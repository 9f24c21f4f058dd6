import assert from 'node:assert/strict'
import { test } from 'node:test'
import { judgeClosedPorts } from '#manager/health/service-rules.ts'

test('closed ports are a warning if each is part of a range', () => {
  for (const closed of ['91-94', '30000-30003,30005-30009', '30000-30009,40000-40009']) {
    assert.equal(judgeClosedPorts(closed).severity, 'warning', closed)
  }
})

test('a closed port outside a range is an error', () => {
  for (const closed of ['80', '91-93', '21,30000-30009', '91-94,8080', 'malformed']) {
    assert.equal(judgeClosedPorts(closed).severity, 'error', closed)
  }
})

test('a single closed port beside an open port is only a warning', () => {
  assert.equal(judgeClosedPorts('30100', true).severity, 'warning')
})
