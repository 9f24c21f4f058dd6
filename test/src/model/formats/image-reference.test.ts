import assert from 'node:assert/strict'
import { test } from 'node:test'
import { validateImageReference, isImmutableImage } from '#model/formats/image-reference.ts'

const digest = `sha256:${'0a'.repeat(32)}`

test('accepts the references that the engine accepts', () => {
  const names = ['app', 'a/b__c/d--e.f', 'Registry.example:5000/app', '[fd00::1]:5000/app']
  for (const name of names) {
    for (const suffix of ['', ':V1.0_a-b', `@${digest}`, `:1@${digest}`]) {
      assert.ok(validateImageReference(name + suffix) === null, name + suffix)
    }
  }
  assert.ok(validateImageReference(digest) === null)
})

test('rejects references that can never be pulled', () => {
  const invalid = ['my app', 'app:', 'app:${TAG}', 'App', 'r/App:1', 'app\n', 'é', '/app', 'a//b']
  for (const image of [...invalid, '../info?', 'https://r/app', 'app@sha256:00', ':1']) {
    assert.ok(!(validateImageReference(image) === null), image)
  }
})

test('digests and image ids are immutable, tags are not', () => {
  const images = [`app:1@${digest}`, digest, digest.slice(7), 'app', 'r:5000/app:1']
  assert.deepEqual(images.map(isImmutableImage), [true, true, true, false, false])
})
