import assert from 'node:assert/strict'
import { test } from 'node:test'
import { currentNames, listedNames, missingNames } from '#test/support/interface/stable-names.ts'

test('the code and test/support/interface/stable-names.md have the same stable names', async () => {
  const listed = listedNames()
  const current = await currentNames()

  const lost = missingNames(listed, current).join(', ')
  assert.ok(lost === '', `1.x promises these names, so keep them working: ${lost}`)

  const unlisted = missingNames(current, listed).join(', ')
  assert.ok(unlisted === '', `promise these new names with \`npm run reference\`: ${unlisted}`)
})
