// A session that is destroyed inside a callback of nghttp2 is used after it was freed. That ends in
// a crash only now and then, so this test runs meshctl under valgrind.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { bundledPath, entrySources } from '#platform/runtime/paths.ts'
import { DaemonCluster, runProgram } from '#test/support/daemon.ts'
import { ok } from '#test/support/meshctl.ts'
import { writeBundle } from '#tools/packaging/bundle.ts'

test('meshctl exec ends without an invalid access to memory', async () => {
  await using cluster = new DaemonCluster()
  const [node] = await cluster.startNodes('manager')
  await ok(node, 'service', 'create', '--name', 'web', '--update-monitor', '1ms', 'meshd/whoami')
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-valgrind-'))
  await writeBundle(dir.path)
  writeFileSync(join(dir.path, 'package.json'), '{ "type": "module", "version": "1.0.0" }')
  // V8 scans the stack conservatively, which reads undefined values.
  const valgrind = ['--quiet', '--error-exitcode=99', '--undef-value-errors=no']
  const meshctl = [process.execPath, '--jitless', join(dir.path, bundledPath(entrySources.meshctl))]
  const cases = [
    ['exit 3', 3, ''],
    ['echo out', 0, 'out\n'],
    ['yes | head -n 100000', 0, 'y\n'.repeat(100_000)],
  ] as const
  for (const [script, exitCode, output] of cases) {
    const args = ['-H', `unix://${node.socketPath}`, 'exec', 'web', 'sh', '-c', script]
    const { code, stdout, stderr } = await runProgram(
      'valgrind',
      [...valgrind, ...meshctl, ...args],
      { timeoutMs: 600_000 },
    )
    assert.equal(code, exitCode, stderr)
    assert.equal(stdout, output)
  }
})
