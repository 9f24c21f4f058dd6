import assert from 'node:assert/strict'
import { existsSync, mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { commonInputs, selectTests, unnamedInputs, type TestSelection } from './changed.ts'
import { defaultFiles, root } from './plan.ts'

/** Selects among the tests of a checkout that has only `files`. */
function select(files: Readonly<Record<string, string>>, ...changed: string[]): TestSelection {
  using checkout = mkdtempDisposableSync(join(tmpdir(), 'meshd-changed-'))
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(join(checkout.path, dirname(path)), { recursive: true })
    writeFileSync(join(checkout.path, path), text)
  }
  const tests = Object.keys(files).filter((path) => path.endsWith('.test.ts'))
  return selectTests(checkout.path, tests, changed)
}

/** Whether a change of `changed` selects a test with this text. */
const isSelected = (text: string, changed: string): boolean =>
  select({ 'test/a/a.test.ts': text }, changed).tests.length > 0

test('selects a changed test, and the tests that import a changed file through other files', () => {
  const files = {
    'test/a.test.ts': "import { a } from '#model/a.ts'",
    'test/b.test.ts': "import { b } from '#model/b.ts'",
    'test/c.test.ts': '',
    'src/model/a.ts': "export { c } from './deep/c.ts'",
    'src/model/b.ts': '',
    'src/model/deep/c.ts': "import '../a.ts'\nconst load = () => import('#mesh/d.ts')",
    'mesh/d.ts': '',
  }
  assert.deepEqual(select(files, 'mesh/d.ts', 'test/c.test.ts'), {
    tests: ['test/a.test.ts', 'test/c.test.ts'],
    untested: [],
  })
})

test('follows every subpath of package.json', () => {
  const { imports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    imports: Record<string, string>
  }
  for (const [subpath, target] of Object.entries(imports)) {
    const text = `import '${subpath.replace('*', 'x.ts')}'`
    assert.ok(isSelected(text, join(target.replace('*', 'x.ts'))), subpath)
  }
})

test('ignores an import that Node erases, and no other', () => {
  assert.ok(!isSelected("import type {\n  A,\n} from './x.ts'", 'test/a/x.ts'))
  assert.ok(isSelected("import { type A } from './x.ts'", 'test/a/x.ts'))
  assert.ok(isSelected("export type A = 1\nexport { b } from './x.ts'", 'test/a/x.ts'))
})

test('selects a test that names a changed document, or a folder above it', () => {
  assert.ok(isSelected("read('docs/a.md')", 'docs/a.md'))
  assert.ok(isSelected("read('.ci/run')", '.ci/run'))
  assert.ok(isSelected("join(here, '../../docs/examples')", 'docs/examples/x/compose.yaml'))
  assert.ok(!isSelected("read('docs/example')", 'docs/examples/x/compose.yaml'))
})

test('does not take a word or a parent folder for an input', () => {
  assert.ok(!isSelected("parse('test', '..', '/', './', '../a/')", 'test/a/x.ts'))
})

test('follows the imports of a script that is started', () => {
  const files = {
    'test/a.test.ts': "new Worker(new URL('worker.ts', import.meta.url))",
    'test/b.test.ts': 'spawn(node, [entryScripts.meshd])',
    'test/c.test.ts': "import '#platform/runtime/paths.ts'",
    'test/worker.ts': "import '#mesh/x.ts'",
    'src/meshd/main.ts': "import '#mesh/x.ts'",
    'src/platform/runtime/paths.ts': "const entrySources = { meshd: 'src/meshd/main.ts' }",
  }
  assert.deepEqual(select(files, 'mesh/x.ts').tests, ['test/a.test.ts', 'test/b.test.ts'])
})

test('selects a test that still imports a deleted file, and does not miss a test for such a file', () => {
  const files = { 'test/a.test.ts': "import './gone.ts'", 'test/b.test.ts': '' }
  assert.deepEqual(select(files, 'test/gone.ts', 'test/gone.test.ts'), {
    tests: ['test/a.test.ts'],
    untested: [],
  })
})

test('any change selects the tidy tests, which do not count as the test of a file', () => {
  const files = { 'test/tidy/a.test.ts': "check('src/x.ts')", 'src/x.ts': '', 'docs/a.md': '' }
  assert.deepEqual(select(files, 'src/x.ts', 'docs/a.md'), {
    tests: ['test/tidy/a.test.ts'],
    untested: ['src/x.ts'],
  })
  assert.deepEqual(select(files).tests, [])
})

test('a change of the dependencies selects every test', () => {
  assert.ok(isSelected('', 'package-lock.json'))
})

test('a change of the daemon selects the cluster of real processes, and no test of the mesh', () => {
  const tests = ['test/smoke/cluster.test.ts', 'test/mesh/wire/bytes.test.ts']
  assert.deepEqual(selectTests(root, tests, ['src/meshd/run-daemon.ts']).tests, tests.slice(0, 1))
})

test('the listed inputs exist, and belong to files of npm test', () => {
  for (const path of [...commonInputs, ...Object.values(unnamedInputs).flat()]) {
    assert.ok(existsSync(join(root, path)), path)
  }
  for (const file of Object.keys(unnamedInputs)) assert.ok(defaultFiles.includes(file), file)
})
