// The packages as they are released: compressed, for both architectures, and with the npm registry.

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productRoot, productVersion } from '../../src/runtime/paths.ts'
import { runProgram } from '../support/daemon.ts'
import { documentedCommands } from '../support/package/documents.ts'

const dir = mkdtempSync(join(tmpdir(), 'meshd-packages-'))
/** The runner's network namespace, in which the registry is reachable. */
const online = `nsenter --target ${process.ppid} --net`

async function run(script: string): Promise<string> {
  const args = ['-C', dir, 'bash', '-euo', 'pipefail', '-c', script]
  const { code, stdout, stderr } = await runProgram('env', args, { timeoutMs: 1_800_000 })
  assert.equal(code, 0, `${script}\n${stdout}${stderr}`)
  return stdout.trim()
}

describe('npm run package', () => {
  before(() => run(`${online} npm run --prefix ${productRoot} package -- --out ${dir}`))
  after(() => rmSync(dir, { recursive: true }))

  test('builds five packages with their checksums', async () => {
    assert.equal(await run('sha256sum --check SHA256SUMS | grep -c OK'), '5')
  })

  test('the arm64 packages run in an emulator, the tarball with its own libatomic', async () => {
    assert.equal(await run('dpkg-deb --field meshd_*_arm64.deb Architecture'), 'arm64')
    await run(`
      dpkg-deb --extract meshd_*_arm64.deb deb
      tar -xf meshd-*-linux-arm64.tar.gz
      mkdir system
      cp -a /usr/aarch64-linux-gnu/lib system/
      rm system/lib/libatomic*`)
    for (const [system, release] of [
      ['/usr/aarch64-linux-gnu', 'deb/usr/lib/meshd/current'],
      [join(dir, 'system'), `meshd-${productVersion}-linux-arm64`],
    ]) {
      const node = `qemu-aarch64-static -L ${system} ${release}/libexec/node`
      assert.equal(await run(`${node} -p process.arch`), 'arm64')
      assert.equal(await run(`${node} ${release}/lib/meshd-main.js -V`), productVersion)
      assert.match(await run(`${node} ${release}/lib/meshctl-main.js --help`), /^Usage: meshctl/)
    }
  })

  test('npm installs the package with its Node, and meshd dev serves from there', async () => {
    const [install] = documentedCommands('docs/install.md', 'The npm package')
    await run(`${online} ${install} --prefix ${dir}/npm`)
    const output = await run(`
      PATH=${dir}/npm/bin:$PATH
      meshd dev --nodes 1 >dev.log 2>&1 &
      trap 'kill $!; wait' EXIT
      timeout 120 sh -c 'until grep -q Ctrl-C dev.log; do sleep 0.2; done' || cat dev.log
      eval "$(grep -E '^  (export|curl|meshctl node) ' dev.log)"`)
    assert.match(output, /^task: .*node1 +Ready/s)
  })
})
