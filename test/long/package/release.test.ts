// The packages as they are released: compressed, for both architectures, and with the npm registry.

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import { runProgram } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { architecture, buildPackages, documentedCommands } from '#test/support/package/documents.ts'
import { bootMachine } from '#test/support/package/machine.ts'
import { inRunnerNetwork } from '#test/support/namespaces.ts'
import { versionAfter } from '#test/support/package/next-release.ts'

const dir = mkdtempSync(join(tmpdir(), 'meshd-packages-'))
const nextVersion = `${versionAfter(1)}-rc.1`
const online = inRunnerNetwork('env').join(' ')

async function run(script: string): Promise<string> {
  const args = ['-C', dir, 'bash', '-euo', 'pipefail', '-c', script]
  const { code, stdout, stderr } = await runProgram('env', args, { timeoutMs: 1_800_000 })
  assert.equal(code, 0, `${script}\n${stdout}${stderr}`)
  return stdout.trim()
}

const property = (name: string): string => `systemctl show --property ${name} --value meshd`

describe('npm run package -- --all', () => {
  before(() => run(`${online} npm run --prefix ${productRoot} package -- --all --out ${dir}`))
  after(() => rmSync(dir, { recursive: true }))

  test('builds five packages and the bill of materials, with their checksums', async () => {
    assert.equal(await run('sha256sum --check SHA256SUMS | grep -c OK'), '6')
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
      assert.equal(await run(`${node} ${release}/lib/meshd-main.js -v`), productVersion)
      assert.match(
        await run(`${node} ${release}/lib/meshctl-launcher.js --help`),
        /^Usage: meshctl/,
      )
    }
  })

  test("Nettle's signatures pass their tests with the arm64 package's Node", async () => {
    const script = `. ${productRoot}/test/support/docker/debian-suite.sh
      architecture=arm64 download bookworm "$PWD/nettle-debs" libhogweed6 libnettle8 libgmp10`
    const output = await run(`
      ${online} bash -c '${script}'
      for package in meshd_*_arm64.deb nettle-debs/*.deb; do dpkg-deb --extract $package nettle; done
      qemu-aarch64-static -L /usr/aarch64-linux-gnu -E LD_LIBRARY_PATH=nettle/usr/lib/aarch64-linux-gnu \
        nettle/usr/lib/meshd/current/libexec/node --no-warnings --test-reporter=tap \
        ${productRoot}/test/integration/tls/nettle.test.ts`)
    assert.match(output, /^# pass 4\n# fail 0$/m)
  })

  // `struct epoll_event` has another size there. The emulator lacks TCP_INFO, from which `ackedBytes` and
  // `resetAfterFlush` learn what the peer has acknowledged.
  test("the loop's contract passes on epoll with the arm64 package's Node", async () => {
    const output = await run(`
      dpkg-deb --extract meshd_*_arm64.deb contract
      MESHD_INGRESS_ENGINE=epoll qemu-aarch64-static -L /usr/aarch64-linux-gnu \
        contract/usr/lib/meshd/current/libexec/node --no-warnings --test-reporter=tap \
        --test-skip-pattern='^(ackedBytes|resetAfterFlush waits) ' \
        ${productRoot}/test/src/platform/io/ring-loop/ring-loop.test.ts`)
    assert.match(output, /^# pass [1-9]\d+\n# fail 0$/m)
  })

  test("the tarball's service runs the built-in image without the system's libatomic", async () => {
    await using machine = await bootMachine()
    await run(`cp meshd-*-${architecture}.tar.gz ${machine.share}`)
    await machine.run(`
      rm -f /usr/lib/*/libatomic.so*
      ${documentedCommands('docs/install.md', 'The tarball').join('\n')}
      meshctl swarm init --advertise-addr 10.0.0.1
      meshctl service create --name web --publish 8080:80 meshd/whoami`)
    assert.match(await machine.run('curl --fail 10.0.0.1:8080'), /^task: /)
  })

  test('the service of the .deb handles a crash, a bad setting, a stop and leaving', async () => {
    await using machine = await bootMachine()
    const poll = (script: string): Promise<string> =>
      eventually(() => machine.run(script), 120_000, 500)
    const request = 'curl --fail --max-time 10 10.0.0.1:8080'
    await run(`cp meshd_*_${architecture}.deb ${machine.share}`)
    await machine.run(`
      apt install ./meshd_*.deb
      meshctl swarm init --advertise-addr 10.0.0.1
      meshctl service create --name web --publish 8080:80 meshd/whoami`)

    await machine.run(`kill -KILL $(${property('MainPID')}); ${request}`)
    await poll(`[ $(${property('NRestarts')}) = 1 ]; systemctl is-active meshd; meshctl node ls`)

    // The daemon does not start and is not started again, but the ingress continues.
    await machine.run('echo "log-levle: debug" >/etc/meshd/config.yaml')
    assert.notEqual((await machine.attempt('systemctl restart meshd')).code, 0)
    await poll('journalctl --unit meshd | grep "did you mean log-level"')
    assert.equal(await machine.run(property('ActiveState')), 'failed')
    await machine.run(`${request}; : >/etc/meshd/config.yaml; systemctl start meshd; ${request}`)

    // An upgrade leaves a stopped service stopped, and deletes the release that no process uses.
    await machine.run('systemctl stop meshd')
    assert.equal((await machine.attempt(request)).code, 7)
    await buildPackages(machine.share, '--version', nextVersion, '--no-compress')
    await machine.run(`apt install ./meshd_${nextVersion}_*.deb`)
    assert.equal(await machine.run(property('ActiveState')), 'inactive')
    assert.equal(await machine.run('ls /usr/lib/meshd/releases'), nextVersion)

    await machine.run('systemctl start meshd')
    await poll(request)
    await machine.run('meshctl swarm leave --force; systemctl restart meshd')
    const state = 'docker -H unix:///run/meshd.sock info --format {{.Swarm.LocalNodeState}}'
    assert.equal(await machine.run(state), 'inactive')
    assert.equal((await machine.attempt(request)).code, 7)
  })
})
