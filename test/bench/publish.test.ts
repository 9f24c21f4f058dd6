import assert from 'node:assert/strict'
import { mkdtempDisposableSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { writePages } from '#bench/pages.ts'
import type { Result } from '#bench/result.ts'
import type { SavedOutcome } from '#bench/saved-run.ts'
import { resultsOf } from '#bench/traffic/report.ts'
import { trafficRows } from '#bench/traffic/traffic-rows.ts'
import { readSourceFile, writeTreeFile } from '#tools/packaging/release.ts'

const pages = ['bench/README.md', 'docs/reference/benchmarks.md', 'README.md']
const row: Result = { name: 'a row', value: 2, unit: '× a peer', target: { atMost: 1 } }
const whole: SavedOutcome = { results: [row], isWhole: true, flags: [] }

/** Publishes into copies of the project's pages, and returns them without the tables' padding. */
function publish(outcomes: Record<string, SavedOutcome>, names: readonly string[]): string[] {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-bench-'))
  for (const page of pages) writeTreeFile(join(dir.path, page), readSourceFile(page))
  const origin = { commit: 'abcdef012', node: '26.0.0', machine: 'three cores' }
  writePages(dir.path, { ...origin, outcomes: new Map(Object.entries(outcomes)) }, names)
  return pages.map((page) => readFileSync(join(dir.path, page), 'utf8').replaceAll(/ +/g, ' '))
}

test('the tables name their origin once, and every benchmark that was not measured', () => {
  const outcomes = {
    a: { ...whole, flags: ['--rounds=1'] },
    b: { ...whole, isWhole: false },
    c: { ...whole, results: [], isWhole: false },
  }
  const [page = ''] = publish(outcomes, ['a', 'b', 'c', 'd'])

  assert.equal(page.match(/abcdef012|26\.0\.0|three cores/g)?.length, 3)
  assert.match(page, /^Not measured: `c` \(failed\), `d`\.$/m)
  assert.match(
    page,
    /### a\n\nWith `--rounds=1`\.\n\n.*\n.*\n\| a row \| \*\*2.00\*\* × a peer \| ≤ 1 \|/,
  )
  assert.match(page, /### b\n\n\*\*This benchmark failed/)
  assert.doesNotMatch(page, /`edge` \|/)
  assert.match(page, /## Publishing[^]*## Methods/)
})

test('the manual and the README repeat the results of the run, and no others', () => {
  const results = trafficRows.flatMap((each) =>
    resultsOf(each, [{ value: 1500 }], [{ value: 3000 }]),
  )
  const [page = '', manual = '', readme = ''] = publish({ traffic: { ...whole, results } }, [
    'traffic',
  ])

  assert.match(page, /### traffic\n\n```mermaid/)
  assert.match(
    manual,
    /^\| `warm-50` .* \| 0.50 of that of Traefik \| 1500 against 3000 µs per request \|$/m,
  )
  assert.match(manual, /^\| `quiet` .* \| not measured \| \|$/m)
  assert.match(readme, /once warmed up \| 1.5 ms \| 3.0 ms \|/)
  assert.match(readme, /without visitors \| not measured \| not measured \|/)
})
