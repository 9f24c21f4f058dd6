import assert from 'node:assert/strict'
import { test } from 'node:test'
import { guardsInLabels, routersBehind } from '#model/access/container-guards.ts'
import { compileLabels } from '../edge/compile-labels.ts'
import { labelsOf } from '../edge/label-cases.ts'

const site = {
  'r.site.rule': 'Host(`a.test`)',
  'r.site.entrypoints': 'web',
  'r.site.priority': '50',
}
const gate = {
  'r.gate.rule': 'PathPrefix(`/admin`)',
  'r.gate.priority': '90',
  'r.gate.middlewares': 'staff',
}

/** By case: how the container's labels differ from `gate`, and whether it may guard the site. */
const cases: Record<string, [Record<string, string>, boolean]> = {
  'a middleware from elsewhere': [{}, true],
  'an allow list': [{ 'm.staff.ipallowlist.sourcerange': '10.0.0.1' }, true],
  'a harmless middleware': [{ 'm.staff.compress': 'true' }, false],
  'TLS options': [{ 'm.staff.compress': 'true', 'r.gate.tls.options': 'staff@file' }, true],
  'the same priority': [{ 'r.gate.priority': '50' }, true],
  'a lower priority': [{ 'r.gate.priority': '49' }, false],
  'a common entry point': [{ 'r.gate.entrypoints': 'websecure,web' }, true],
  'another entry point': [{ 'r.gate.entrypoints': 'websecure' }, false],
  'another host': [{ 'r.gate.rule': 'Host(`b.test`)' }, false],
}

for (const [name, [labels, mayGuard]] of Object.entries(cases)) {
  test(`a container's router with ${name} ${mayGuard ? 'may' : 'does not'} guard a moving site`, () => {
    const { routers } = compileLabels({ site })
    const guards = guardsInLabels(labelsOf('gate', { ...gate, ...labels }))
    assert.deepEqual(
      guards.flatMap((guard) => routersBehind(guard, routers)),
      mayGuard ? routers : [],
    )
  })
}
