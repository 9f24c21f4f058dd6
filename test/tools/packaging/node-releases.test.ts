import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { productRoot } from '#platform/runtime/paths.ts'
import { securityReleasesAfter } from '#tools/packaging/node-releases.ts'

const changelog = `# Node.js 26 ChangeLog

## 2026-03-01, Version 26.2.0 (LTS), @releaser
* doc: describe the steps of a security release

## 2026-02-01, Version 26.1.10 (Current), @releaser
This is a security release.

## 2026-01-01, Version 26.1.1 (Current), @releaser
This is a security release.
`

test('only a later security release counts', () => {
  assert.deepEqual(securityReleasesAfter('26.1.1', changelog), ['26.1.10'])
  assert.deepEqual(securityReleasesAfter('26.1.10', changelog), [])
})

test('a changelog without the version is an error, and not a pass', () => {
  assert.throws(() => securityReleasesAfter('26.3.0', changelog), /does not list version 26.3.0/)
  assert.throws(() => securityReleasesAfter('26.1.1', ''), /does not list/)
})

test(
  'the changelog of the pinned Node names the security releases that an earlier Node lacks',
  { skip: process.platform !== 'linux' && 'npm brings Node only on Linux' },
  () => {
    const path = join(productRoot, `node_modules/node-linux-${process.arch}/CHANGELOG.md`)
    const missed = securityReleasesAfter('26.10.0', readFileSync(path, 'utf8'))
    assert.deepEqual(missed.slice(-3), ['26.15.0', '26.13.1', '26.12.1'])
  },
)
