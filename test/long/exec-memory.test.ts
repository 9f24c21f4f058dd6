// `meshctl exec` has crashed with a use after free. A single command rarely shows such a fault, even
// under valgrind, so this test runs many in one process.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { build } from 'esbuild'
import { productRoot } from '#platform/runtime/paths.ts'
import { DaemonCluster, runProgram } from '#test/support/daemon.ts'
import { ok } from '#test/support/meshctl.ts'
import { withoutUnusedDockerode } from '#tools/packaging/bundle.ts'

const rounds = 20
const cases = [
  ['exit 3', 3, ''],
  ['echo out', 0, 'out\n'],
  ['echo out; sleep 0.3', 0, 'out\n'],
  ['sleep 0.3; echo out', 0, 'out\n'],
  ['cat', 0, 'in'],
  ['yes | head -n 50000', 0, 'y\n'.repeat(50_000)],
] as const

const program = `
  import assert from 'node:assert/strict'
  import { meshctl } from '#test/support/fakes/fake-io.ts'
  for (let round = 0; round < ${rounds}; round++) {
    for (const [script, code, out] of ${JSON.stringify(cases)}) {
      const flags = script === 'cat' || round % 2 === 1 ? ['-i'] : []
      const args = ['exec', ...flags, 'web', 'sh', '-c', script]
      assert.deepEqual(await meshctl(process.argv[2], args, { input: 'in' }), { code, out, err: '' })
    }
  }`

test('meshctl exec ends without an invalid access to memory', async () => {
  await using cluster = new DaemonCluster()
  const [node] = await cluster.startNodes('manager')
  await ok(node, 'service', 'create', '--name', 'web', '--update-monitor', '1ms', 'meshd/whoami')
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-valgrind-'))
  writeFileSync(join(dir.path, 'package.json'), '{ "type": "module", "version": "1.0.0" }')
  const outfile = join(dir.path, 'lib/sessions.js')
  await build({
    stdin: { contents: program, resolveDir: productRoot },
    outfile,
    bundle: true,
    platform: 'node',
    format: 'esm',
    plugins: [withoutUnusedDockerode],
    banner: {
      js: "const require = process.getBuiltinModule('module').createRequire(import.meta.url)",
    },
  })
  // V8 scans the stack conservatively, which reads undefined values.
  const valgrind = ['--quiet', '--error-exitcode=99', '--undef-value-errors=no']
  const command = [...valgrind, process.execPath, '--jitless', outfile, node.socketPath]
  const { code, stderr } = await runProgram('valgrind', command, { timeoutMs: 900_000 })
  assert.equal(code, 0, stderr)
})
