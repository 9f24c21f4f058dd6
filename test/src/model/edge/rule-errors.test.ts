import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseRule } from '#model/edge/read/traefik/rule.ts'

function problemOf(rule: string): string {
  const parsed = parseRule(rule, { protocol: 'http', syntax: '' })
  return parsed.kind === 'malformed' ? parsed.problem : assert.fail(rule)
}

test('the error of a rule quotes no value of a header field or a query, but other values', () => {
  for (const rule of [
    'HeaderRegexp(`X`, `(SECRET`)',
    'Host(`a`) && queryregexp(`x`, `[SECRET`)',
    'Query(`x={a:SECRET`)',
    'Header(`X: SECRET`)',
    'Headers(`X: SECRET`, `a`)',
    'Header(`X` `SECRET`)',
    'Header(`X`, SECRET)',
    'Header(`X`, `SECRET)',
    "Header('X', 'SECRET')",
    String.raw`Header("X", "SECRET\q")`,
  ]) {
    assert.doesNotMatch(problemOf(rule), /SECRET/, rule)
  }
  assert.match(problemOf('PathRegexp(`(/api`)'), /\(\/api/)
})
