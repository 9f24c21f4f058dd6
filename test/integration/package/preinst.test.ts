// The package's check of the data directory, which runs before an upgrade stops the working daemon.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { isOlderRelease, isTooFarApart } from '#mesh/base/version-skew.ts'
import { protectedFiles } from '#mesh/node/node-state.ts'
import { productRoot } from '#platform/runtime/paths.ts'

const template = readFileSync(join(productRoot, 'tools/packaging/files/preinst'), 'utf8')

type Verdict = 'accepts' | 'warns' | 'refuses'

/** Returns what the package of `version` makes of a data directory with these files. */
function verdictOf(version: string, files: { version: string } & Record<string, string>): Verdict {
  using dataDir = mkdtempDisposableSync(join(tmpdir(), 'meshd-preinst-'))
  const config = join(dataDir.path, 'config.yaml')
  writeFileSync(config, `data-dir: ${dataDir.path}\n`)
  for (const [name, text] of Object.entries(files)) writeFileSync(join(dataDir.path, name), text)

  const script = template.replaceAll('@VERSION@', version).replace('/etc/meshd/config.yaml', config)
  const { status, stderr } = spawnSync('sh', ['-c', script, 'preinst', 'upgrade', files.version])
  if (status === 0 && stderr.length === 0) return 'accepts'
  assert.match(String(stderr), status === 0 ? /^warning: / : /^error: .*nothing was changed\ntry: /)
  return status === 0 ? 'warns' : 'refuses'
}

test("the package refuses a member's data that is too new, and warns of a skipped release", () => {
  const versions = ['1.1.0', '1.2.0-rc.1', '1.3.0', '1.9.0', '1.10.0', '2.0.0', '2.1.0', '3.0.0']
  for (const written of versions) {
    for (const version of versions) {
      const ifDistant = isOlderRelease(written, version) ? 'warns' : 'refuses'
      assert.equal(
        verdictOf(version, { version: written, [protectedFiles.anchor]: '' }),
        isTooFarApart(written, version) ? ifDistant : 'accepts',
        `${written} to ${version}`,
      )
    }
  }
})

test('a machine outside a cluster may skip releases, in both directions', () => {
  assert.equal(verdictOf('1.5.0', { version: '1.1.0' }), 'accepts')
  assert.equal(verdictOf('1.3.0', { version: '1.5.0' }), 'accepts')
})
