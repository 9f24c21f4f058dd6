import assert from 'node:assert/strict'
import { test } from 'node:test'
import { coversChecks } from '#model/access/guard-strength.ts'
import type { GuardCheck } from '#model/edge/link/guards.ts'

const password = (...names: string[]): GuardCheck => ({
  kind: 'basic-auth',
  users: names.map((name) => [name, 'hash']),
  realm: '',
  removesHeader: false,
})
const allow = (...ranges: string[]): GuardCheck => ({
  kind: 'ip-allow-list',
  ranges,
  rejectStatus: 403,
})
const ann = password('ann')
const lan = allow('10.0.0.0/8')

/** By case: the checks, the wanted checks, and whether the checks cover them. */
const cases: Record<string, [GuardCheck[], GuardCheck[], boolean]> = {
  'fewer users': [[ann], [password('ann', 'bob')], true],
  'one common user and one other user': [[password('ann', 'eve')], [password('ann', 'bob')], false],
  'only the first of two guards': [[ann], [ann, lan], false],
  'only the second of two guards': [[lan], [ann, lan], false],
  'both guards in another order': [[lan, ann], [ann, lan], true],
  'a guard of another kind': [[lan], [ann], false],
  'a narrower range': [[allow('10.1.0.0/16')], [lan], true],
  'a wider range': [[allow('10.0.0.0/7')], [lan], false],
  'one common range and one other range': [[allow('10.0.0.0/8', '192.0.2.1')], [lan], false],
}

for (const [name, [checks, wanted, isCovered]] of Object.entries(cases)) {
  test(`a route with ${name} is ${isCovered ? 'as strict' : 'less strict'}`, () => {
    assert.equal(coversChecks(checks, wanted), isCovered)
  })
}

test('a kind of check without a comparison of its own is as strict as an equal check only', () => {
  const check: GuardCheck = { kind: 'encoded-characters', refused: ['%2F'] }
  assert.equal(coversChecks([{ ...check }], [check]), true)
  assert.equal(coversChecks([{ ...check, refused: [] }], [check]), false)
})
