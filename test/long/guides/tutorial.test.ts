// Runs the commands of docs/tutorial.md and then those of the README, from this checkout against three booted
// machines. Each test starts from the state that the one before it left.
//
// A command must print the lines that the page shows, in which numbers may differ and `…` stands for any text.
// A command that only reads is repeated until it does. Only addresses and TOPIC are replaced.

import assert from 'node:assert/strict'
import { symlinkSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productRoot } from '#platform/runtime/paths.ts'
import { packImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import { findingsOn, runOnAll } from '#test/support/hosts/host-cluster.ts'
import { startPublicServices } from '#test/support/hosts/public-services.ts'
import { createWorkstation, type Workstation } from '#test/support/hosts/workstation.ts'
import { consoleSteps, patternOf } from '#test/support/package/documents.ts'
import { postgresImage } from '#test/support/volumes/postgres-image.ts'
import { readSourceFile } from '#tools/packaging/release.ts'

const topic = 'a-long-random-topic'

/** Like the entrypoint of the public image, it trusts the local socket and takes the password from a file. */
const postgresEntrypoint = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  mkdir -p /var/run/postgresql
  chown postgres "$PGDATA" /var/run/postgresql && chmod 700 "$PGDATA"
  exec su -p postgres -c "exec $0"
fi
[ -f "$PGDATA/PG_VERSION" ] ||
  initdb --no-sync --no-locale -U postgres --auth-local trust --auth-host md5 --pwfile "$POSTGRES_PASSWORD_FILE"
exec postgres -h '*'
`

const skip = hostsUnavailable('pebble', 'openssl', 'ssh', 'docker', 'curl') ?? false

describe('the first hour', { skip }, () => {
  const scope = new AsyncDisposableStack()
  let lan: DebianLan
  let laptop: Workstation
  const n = (number: number): DebianHost => lan.hosts[number - 1] as DebianHost

  async function runCommand(line: string, ...shown: string[]): Promise<void> {
    const command = line.replaceAll('10.0.0.', '198.18.61.').replace('TOPIC', topic)
    const attempt = async (): Promise<void> => {
      const output = await laptop.run(command)
      for (const expected of shown) assert.match(output, patternOf(expected))
      assert.doesNotMatch(output, /meshd\/whoami.*registry/)
    }
    const isRead = /^curl| ls\b| doctor|'SELECT/.test(command)
    await (isRead ? eventually(attempt, 180_000, 3000) : attempt())
  }

  async function runSection(section: string): Promise<void> {
    const [, name, content = ''] = /`(\w+\.yaml)`[^]*?```yaml\n([^]*?)```/.exec(section) ?? []
    if (name !== undefined) writeFileSync(join(laptop.home, name), content)
    for (const { command, shown } of consoleSteps(section)) await runCommand(command, ...shown)
  }

  before(async () => {
    lan = scope.use(new DebianLan())
    await lan.boot(['bookworm', 'trixie', 'bookworm'])
    scope.use(await startPublicServices(lan, { name: 'shop.example.com', host: n(1) }))
    laptop = await createWorkstation(lan)
    symlinkSync(join(productRoot, 'bin'), join(laptop.home, 'bin'))
    const addresses = `resolve = ntfy.sh:443:198.18.61.254\nresolve = *:443:${n(1).address}`
    writeFileSync(join(laptop.home, '.curlrc'), `cacert = ${lan.share}/roots.pem\n${addresses}\n`)
    const { archive, flags } = await packImage(lan.share, postgresImage(postgresEntrypoint, {}))
    const quoted = flags.map((flag) => `'${flag}'`).join(' ')
    await runOnAll(
      lan,
      `hostname "$(hostname | tr h n)"
      echo "127.0.0.1 $(hostname)" >>/etc/hosts
      [ "$(hostname)" != n1 ] || docker import ${quoted} ${basename(archive)} postgres:17`,
    )
  })
  after(() => scope.disposeAsync())

  for (const page of ['docs/tutorial.md', 'README.md']) {
    const sections = readSourceFile(page).split(/^## /m)
    for (const section of sections.filter((text) => text.includes('```console'))) {
      test(`the step "${section.split('\n')[0]}" of ${page} works`, () => runSection(section))
    }
  }

  test('the end of the alert arrives, and the doctor finds no error', async () => {
    const messages = `curl -sS 'https://ntfy.sh/${topic}/json?poll=1'`
    await runCommand(messages, 'Resolved')
    const errors = (await findingsOn(n(1))).filter(({ Severity }) => Severity === 'error')
    assert.deepEqual(errors, [])
  })

  test("docker leads to three managers, and Debian 12's docker deploys both files", async () => {
    assert.equal(await laptop.run('docker -c meshd info --format {{.Swarm.Managers}}'), '3')
    for (const name of ['shop', 'site']) {
      const deploy = `docker -H unix:///run/meshd.sock stack deploy --resolve-image never -c - ${name}`
      await laptop.run(`ssh root@h1 ${deploy} <${name}.yaml`)
    }
  })

  test('a purge of meshd keeps volumes, and one of docker.io deletes them, as docs/hosts.md warns', async () => {
    const file = '/var/lib/docker/volumes/kept/_data/file'
    const purge = async (host: DebianHost): Promise<void> => {
      await host.run(`docker -c default volume create kept; touch ${file}`)
      assert.doesNotMatch(await host.run('apt purge meshd 2>&1'), /apt purge/)
      await host.run(`[ -e ${file} ]`)
      // The exit code is not checked, because /var/lib/docker is a mount point here and cannot be removed.
      await host.attempt('apt purge docker.io')
      await host.run(`[ ! -e ${file} ]`)
    }
    await Promise.all([n(2), n(3)].map(purge))
  })
})
