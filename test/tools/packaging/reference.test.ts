import assert from 'node:assert/strict'
import { test } from 'node:test'
import { referencePages } from '#tools/packaging/reference.ts'
import { readSourceFile } from '#tools/packaging/release.ts'
import { productVersion } from '#platform/runtime/paths.ts'

test('docs/reference is current', () => {
  for (const [path, text] of referencePages()) {
    assert.ok(readSourceFile(path) === text, `${path} is out of date; run: npm run reference`)
  }
})

test('the changelog starts with the current version, or with the release of a candidate', () => {
  const [release] = productVersion.split('-')
  assert.equal(/^## (\S+)/m.exec(readSourceFile('docs/changelog.md'))?.[1], release)
})
