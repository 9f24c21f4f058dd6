import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { JsonObject } from '#mesh/base/json.ts'
import { FieldPool } from '#mesh/catalog/field-pool.ts'

const decode = (text: string) => ({
  kind: 'task',
  id: 'a',
  claims: [],
  body: JSON.parse(`{"Spec":${text}}`) as JsonObject,
})

test('shares a field only with one that has the same JSON text', () => {
  const texts = [
    ...['{}', '[]', '[1]', '{"0":1}', '[1,2]', '[[1]]', '{"a":1}', '{"a":"1"}', '{"a":null}'],
    ...['{"a":{}}', '{"a":1,"b":2}', '{"b":2,"a":1}', '{"__proto__":{}}'],
  ]
  for (const first of texts) {
    for (const second of texts) {
      const pool = new FieldPool()
      const earlier = pool.share(decode(first))
      const later = [pool.share(decode(second)), new FieldPool().share(decode(second), earlier)]
      for (const { body } of later) {
        assert.equal(JSON.stringify(body['Spec']), second)
        assert.equal(body['Spec'] === earlier.body['Spec'], first === second)
      }
    }
  }
})
