// What a new user meets in a checkout. `test/long/guides/tutorial.test.ts` runs the README's commands.

import assert from 'node:assert/strict'
import { globSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { parse } from 'yaml'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram } from '#test/support/daemon.ts'
import { readSourceFile, writeTreeFile } from '#tools/packaging/release.ts'

test('the README opens with npm start and npm test, and stops the first before the install', () => {
  const [, first, second = ''] = readSourceFile('README.md').split(/^## /m)
  assert.match(first ?? '', /^ {4}npm start .*\n {4}npm test /m)
  // Its nodes listen on the cluster ports, which the installed daemon binds on all addresses.
  assert.match(second, /stop `npm start` first/)
})

test("the README's service and the example stack publish different ports", () => {
  const ofReadme = [...readSourceFile('README.md').matchAll(/ports: \[.(\d+):/g)].map(
    ([, port]) => port,
  )
  const { services } = parse(readSourceFile('docs/examples/notes/compose.yaml')) as {
    services: Record<string, { ports?: string[] }>
  }
  const ofStack = Object.values(services).flatMap(({ ports = [] }) =>
    ports.map((port) => port.split(':')[0]),
  )
  assert.ok(ofReadme.length > 0 && ofStack.length > 0)
  assert.deepEqual(
    ofReadme.filter((port) => ofStack.includes(port)),
    [],
  )
})

test("the README's figures are results of docs/reference/benchmarks.md", () => {
  const benchmarks = readSourceFile('docs/reference/benchmarks.md')
  const readme = readSourceFile('README.md')
  const costsIn = (row: string): string[] => {
    const line = benchmarks.split('\n').find((it) => it.startsWith(`| \`${row}\``)) ?? ''
    const [, ours, theirs, unit] = /([\d.]+) against ([\d.]+) (\S+)/.exec(line) ?? assert.fail(row)
    return [ours, theirs].map((cost) =>
      unit === 'µs' ? `${(Number(cost) / 1000).toFixed(1)} ms` : `${cost} ${unit}`,
    )
  }

  const costs = ['visit-login', 'warm-50', 'download-h1', 'quiet', 'memory'].flatMap(costsIn)
  assert.deepEqual(readme.match(/(?<=\| )[\d.]+ (?:ms|s|MiB)\b/g), costs)
})

test('the index links every page of docs', () => {
  const index = readSourceFile('docs/README.md')
  const pages = globSync('**/*.md', { cwd: join(productRoot, 'docs'), exclude: ['README.md'] })
  assert.deepEqual(
    pages.filter((page) => !index.includes(`](${page})`)),
    [],
  )
})

test('the install commands name no version, which would go stale', () => {
  for (const path of ['README.md', 'docs/install.md']) {
    assert.doesNotMatch(readSourceFile(path), /meshd[-_]\d/)
  }
})

test('a checkout says what to install if Node cannot load libatomic', async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-clone-'))
  const write = (path: string, text: string): void => writeTreeFile(join(dir.path, path), text)
  for (const path of ['bin/install', 'bin/node']) write(path, readSourceFile(path))
  write('package-lock.json', '{}')
  write('fake/npm', '#!/bin/sh\nmv downloaded node_modules\n')
  const loaderError = 'node: error while loading shared libraries: libatomic.so.1'
  write('downloaded/.bin/node', `#!/bin/sh\necho '${loaderError}' >&2\nexit 127\n`)
  const env = { PATH: `${dir.path}/fake:${process.env['PATH']}` }
  for (const run of ['first', 'second']) {
    const { code, stderr } = await runProgram(join(dir.path, 'bin/install'), [], { env })
    assert.equal(code, 1, run)
    assert.match(stderr, /^try: apt install libatomic1 /m, run)
  }
})
