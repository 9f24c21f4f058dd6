// The package's check of the data directory, which runs before an upgrade stops the working daemon.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { isTooFarApart } from '#mesh/base/version-skew.ts'
import { protectedFiles } from '#mesh/node/node-state.ts'
import { productRoot } from '#platform/runtime/paths.ts'

const template = readFileSync(join(productRoot, 'tools/packaging/files/preinst'), 'utf8')

/** Whether the package of `version` refuses a data directory with these files. */
function isRefused(version: string, files: { version: string } & Record<string, string>): boolean {
  using dataDir = mkdtempDisposableSync(join(tmpdir(), 'meshd-preinst-'))
  const config = join(dataDir.path, 'config.yaml')
  writeFileSync(config, `data-dir: ${dataDir.path}\n`)
  for (const [name, text] of Object.entries(files)) writeFileSync(join(dataDir.path, name), text)

  const script = template.replaceAll('@VERSION@', version).replace('/etc/meshd/config.yaml', config)
  const { status, stderr } = spawnSync('sh', ['-c', script, 'preinst', 'upgrade', files.version])
  assert.match(String(stderr), status === 0 ? /^$/ : /^error: .*nothing was changed\ntry: /)
  return status !== 0
}

test("the package refuses the same versions of a member's data as the daemon", () => {
  const versions = ['1.1.0', '1.2.0-rc.1', '1.3.0', '1.9.0', '1.10.0', '2.0.0', '2.1.0', '3.0.0']
  for (const written of versions) {
    const files = { version: written, [protectedFiles.anchor]: '' }
    assert.deepEqual(
      versions.filter((version) => isRefused(version, files)),
      versions.filter((version) => isTooFarApart(written, version)),
    )
  }
})

test('a machine outside a cluster may skip releases', () => {
  assert.equal(isRefused('1.5.0', { version: '1.1.0' }), false)
})

test('the data directory of a version before 1.1 is refused, also outside a cluster', () => {
  for (const version of ['0.9.0', '1.0.0']) assert.ok(isRefused('1.2.0', { version }), version)
})
