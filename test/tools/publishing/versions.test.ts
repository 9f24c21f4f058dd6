import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isPublishable, recommendedVersion } from '#tools/publishing/versions.ts'

test('a patch release has no candidate', () => {
  const versions = ['1.0.1', '1.1.0-rc.2', '1.0.1-rc.1', '1.0.10-rc.1', 'v1.0.0', '1.0']
  assert.deepEqual(versions.filter(isPublishable), ['1.0.1', '1.1.0-rc.2'])
})

test('new users get the highest release, and a candidate only before the first release', () => {
  assert.equal(recommendedVersion(['1.10.0', '1.9.12', '1.11.0-rc.1']), '1.10.0')
  assert.equal(recommendedVersion(['1.0.0', '1.0.0-rc.2']), '1.0.0')
  assert.equal(recommendedVersion(['1.0.0-rc.10', '1.0.0-rc.2']), '1.0.0-rc.10')
})
