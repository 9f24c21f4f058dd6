// Runs the commands of docs/examples/gitea/README.md against two booted machines with ufw. Each test starts from the state that
// the one before it left. A command must print the lines that the page shows. Only addresses are replaced.

import assert from 'node:assert/strict'
import { appendFileSync, cpSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productRoot } from '#platform/runtime/paths.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import {
  findingsOn,
  firewallScript,
  formCluster,
  importImages,
  runOnAll,
} from '#test/support/hosts/host-cluster.ts'
import { startPublicServices } from '#test/support/hosts/public-services.ts'
import { createWorkstation, type Workstation } from '#test/support/hosts/workstation.ts'
import { buildPackages, consoleSteps, patternOf } from '#test/support/package/documents.ts'
import { readSourceFile } from '#tools/packaging/release.ts'
import { giteaImages } from './gitea-images.ts'

const site = 'git.example.com'
const skip = hostsUnavailable('pebble', 'openssl', 'ssh', 'curl', 'git', 'htpasswd') ?? false

describe('the example with Gitea', { skip }, () => {
  const scope = new AsyncDisposableStack()
  let lan: DebianLan
  let manager: DebianHost
  let laptop: Workstation

  /** The job has only its variables: no context, no SSH key and no meshctl. */
  const asJob = (command: string): string =>
    `tarball=$(ls ${lan.share}/meshd-*.tar*)
    env -i PATH=/usr/bin:/bin HOME="$(mktemp -dp .)" MESH_HOST=tcp://${manager.address}:2377 \\
      DEPLOY_CA="$(cat ci/ca.pem)" DEPLOY_CERT="$(cat ci/cert.pem)" DEPLOY_KEY="$(cat ci/key.pem)" \\
      TARBALL_URL="file://$tarball" TARBALL_SHA256="$(sha256sum <"$tarball" | cut -c1-64)" ${command}`

  async function runCommand(line: string, ...shown: string[]): Promise<void> {
    const command = line
      .replace('10.0.0.1', manager.address)
      .replace('203.0.113.7', '198.18.61.254')
    const attempt = async (): Promise<void> => {
      const output = await laptop.run(command === './deploy.sh' ? asJob(command) : command)
      for (const expected of shown) assert.match(output, patternOf(expected))
    }
    const awaitsCertificate = command.startsWith('curl -sSI')
    await (awaitsCertificate ? eventually(attempt, 60_000, 2000) : attempt())
  }

  async function setUpLaptop(): Promise<void> {
    cpSync(join(productRoot, 'docs/examples/gitea'), laptop.home, { recursive: true })
    const curlOptions = `cacert = ${lan.share}/roots.pem\nresolve = ${site}:443:${manager.address}\n`
    writeFileSync(join(laptop.home, '.curlrc'), curlOptions)
    appendFileSync(join(lan.share, 'ssh_config'), `Host ${site}\nHostName ${manager.address}\n`)
    await laptop.run(`mkdir .ssh
      cp ${lan.share}/key.pub .ssh/id_ed25519.pub
      git config --global user.name Ann
      git config --global user.email ann@example.com
      meshctl context create meshd ssh://root@${manager.address}
      meshctl context use meshd`)
  }

  before(async () => {
    lan = scope.use(new DebianLan())
    await lan.boot(['trixie', 'bookworm'])
    manager = lan.hosts[0] as DebianHost
    scope.use(await startPublicServices(lan, { name: site, host: manager }, 0))
    laptop = await createWorkstation(lan)
    await buildPackages(lan.share, '--no-compress', '--format', 'deb', 'tar')
    await runOnAll(
      lan,
      `hostname "$(hostname | tr h n)"
      echo "127.0.0.1 $(hostname)" >>/etc/hosts
      apt-get install ./meshd_*.deb restic rclone rsync
      ${firewallScript('ufw')}
      ufw allow 22,2222/tcp`,
    )
    await importImages(lan, await giteaImages())
    await formCluster(lan, 1)
    await setUpLaptop()
  })
  after(() => scope.disposeAsync())

  for (const section of readSourceFile('docs/examples/gitea/README.md').split(/^## /m).slice(1)) {
    test(`the step "${section.split('\n')[0]}" works`, async () => {
      for (const { command, shown } of consoleSteps(section)) await runCommand(command, ...shown)
    })
  }

  test("the job's change is served, and a client cannot choose its user", async () => {
    const forged = `curl -sSi -H 'X-Auth-Request-User: eve' https://${site}`
    const password = '-u "ann:$(cat password.txt)"'
    assert.match(await laptop.run(`${forged}/api/v1/user`), /^HTTP\/2 302/)
    await runCommand(`${forged}/api/v1/user ${password}`, '"login":"ann"')
    await runCommand(`${forged}/api/v1/settings/ui ${password}`, 'gitea-dark')
  })

  test('the doctor finds no error', async () => {
    const errors = (await findingsOn(manager)).filter(({ Severity }) => Severity === 'error')
    assert.deepEqual(errors, [])
  })
})
