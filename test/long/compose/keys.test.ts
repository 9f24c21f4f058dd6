// Compares what each supported key does under real Compose and under meshd, and checks the reference against both comparisons.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { parse } from 'yaml'
import { productRoot } from '#platform/runtime/paths.ts'
import { keysFiles, observeKeys } from './keys-project.ts'
import {
  assertDifferences,
  deployDifferences,
  keyDifferences,
  lifeDifferences,
} from './known-differences.ts'
import { sidesUnavailable, startSides } from './sides.ts'

const reference = (): string => readFileSync(join(productRoot, 'docs/reference/compose.md'), 'utf8')

test(
  'each key has the same effect, and the same callers can connect',
  { skip: sidesUnavailable() },
  async () => {
    await using scope = new AsyncDisposableStack()
    assertDifferences(await Promise.all((await startSides(scope)).map(observeKeys)), keyDifferences)
  },
)

test('the project has every key that the reference lists as supported', () => {
  const { services } = parse(keysFiles['compose.yaml'] ?? '', { merge: true }) as {
    services: Record<string, object>
  }
  // No machine of the tests has a GPU.
  const used = new Set([...Object.values(services).flatMap(Object.keys), 'gpus'])
  const tables = /^### As in Swarm$[^]*?^### Refused$/m.exec(reference())?.[0] ?? ''
  const keys = (tables.match(/^\| `[^|]*/gm) ?? []).flatMap((cell) => cell.match(/\w+/g) ?? [])
  assert.ok(keys.length > 40)
  assert.deepEqual(
    keys.filter((key) => !used.has(key)),
    [],
  )
})

test('the reference lists each difference', () => {
  const section =
    /^## Differences from Compose$[^]*?(?=^## |$(?![^]))/m.exec(reference())?.[0] ?? ''
  const rows = Object.values({ ...deployDifferences, ...lifeDifferences, ...keyDifferences }).map(
    ([row]) => row,
  )
  assert.deepEqual(
    rows.filter((row) => !section.includes(`| ${row} `)),
    [],
  )
})
