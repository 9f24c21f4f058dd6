// Runs the commands of the README and then those of docs/tutorial.md, on three booted machines. Each test starts
// from the state that the one before it left.
//
// A block's first line names its machines. `# shows: TEXT` is expected in a command's output, and a command
// with `# soon shows: TEXT` is repeated until it has that. Only addresses, TOKEN and TOPIC are replaced.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { packImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import { findingsOn, runOnAll } from '#test/support/hosts/host-cluster.ts'
import { startPublicServices } from '#test/support/hosts/public-services.ts'
import { buildPackages, documentedCommands } from '#test/support/package/documents.ts'
import { postgresImage } from '#test/support/volumes/postgres-image.ts'
import { readSourceFile } from '#tools/packaging/release.ts'

const sections = readSourceFile('docs/tutorial.md').split(/^## /m).slice(1)
const [build, ...readmeCommands] = documentedCommands('README.md', 'Install')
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

const stackFileOf = (text: string): string | undefined => /```yaml\n([^]*?)```/.exec(text)?.[1]

describe('the first hour', { skip: hostsUnavailable('pebble', 'openssl') ?? false }, () => {
  const scope = new AsyncDisposableStack()
  let lan: DebianLan
  let token = ''
  const n = (number: number): DebianHost => lan.hosts[number - 1] as DebianHost

  /** Returns the output and the error output. */
  async function runLine(host: DebianHost, line: string): Promise<string> {
    const command = line
      .replaceAll('10.0.0.', '198.18.61.')
      .replace('TOKEN', token)
      .replace('TOPIC', topic)
    const [, soon, expected = ''] = /# (soon )?shows: (.*)/.exec(line) ?? []
    const attempt = async (): Promise<string> => {
      const output = await host.run(`exec 2>&1; ${command}`)
      assert.ok(output.includes(expected), `${command}\n${output}`)
      return output
    }
    const output = await (soon === undefined ? attempt() : eventually(attempt, 300_000, 3000))
    console.log(`${host.name}$ ${command}\n${output}`)
    token = /SWMTKN-\S+/.exec(output)?.[0] ?? token
    return output
  }

  async function runBlock(where: string, block: string): Promise<void> {
    if (where.endsWith('unless it has a cluster')) {
      assert.ok(readmeCommands.includes(block.replace('meshctl', 'docker')), block)
      return
    }
    const hosts = lan.hosts.filter((_, at) => new RegExp(`every machine|n${at + 1}`).test(where))
    assert.notEqual(hosts.length, 0, where)
    for (const line of block.split('\n')) {
      await Promise.all(hosts.map((host) => runLine(host, line)))
    }
  }

  before(async () => {
    lan = scope.use(new DebianLan())
    await lan.boot(['bookworm', 'trixie', 'bookworm'])
    scope.use(await startPublicServices(lan, { name: 'shop.example.com', host: n(1) }))
    const { archive, flags } = await packImage(lan.share, postgresImage(postgresEntrypoint, {}))
    const quoted = flags.map((flag) => `'${flag}'`).join(' ')
    await runOnAll(
      lan,
      `hostname "$(hostname | tr h n)"
      echo "127.0.0.1 $(hostname)" >>/etc/hosts
      printf 'APT::Get::Assume-Yes "true";\\nAcquire::Retries "0";\\n' >/etc/apt/apt.conf.d/91tutorial
      [ "$(hostname)" = n3 ] || docker import ${quoted} ${basename(archive)} postgres:17`,
    )
  })
  after(() => scope.disposeAsync())

  test("the README's commands run a service, without a warning about a registry", async () => {
    assert.equal(build, 'npm run package')
    await buildPackages(join(lan.share, 'dist'), '--no-compress')
    for (const command of readmeCommands) {
      assert.doesNotMatch(await runLine(n(1), command), /registry/)
    }
  })

  for (const section of sections.filter((text) => text.includes('```'))) {
    test(`the tutorial's step "${section.split('\n')[0]}" works`, async () => {
      const stackFile = stackFileOf(section)
      const [, fileName = ''] = /Save this file as `(.*?)`/.exec(section) ?? []
      if (stackFile !== undefined) writeFileSync(join(lan.share, fileName), stackFile)
      const blocks = [...section.matchAll(/```sh\n# on (.*)\n([^]*?)\n```/g)]
      assert.equal(blocks.length, section.split('```sh').length - 1, 'a block names no machine')
      for (const [, where = '', block = ''] of blocks) await runBlock(where, block)
    })
  }

  test('the end of the alert arrives, and the doctor finds no error', async () => {
    const messages = `curl -sS 'https://ntfy.sh/${topic}/json?poll=1'`
    await runLine(n(1), `${messages} # soon shows: Resolved`)
    const errors = (await findingsOn(n(1))).filter(({ Severity }) => Severity === 'error')
    assert.deepEqual(errors, [])
  })

  test("the README's service still runs, and its stack file is accepted beside the others", async () => {
    await n(1).run(`curl --fail ${n(1).address}:8081`)
    writeFileSync(join(lan.share, 'readme.yaml'), stackFileOf(readSourceFile('README.md')) ?? '')
    await runLine(n(1), 'meshctl stack deploy --dry-run -c readme.yaml site # shows: site_web')
  })

  test('a purge of meshd keeps volumes, and one of docker.io deletes them, as docs/hosts.md warns', async () => {
    const file = '/var/lib/docker/volumes/kept/_data/file'
    const purge = async (host: DebianHost): Promise<void> => {
      await host.run(`docker -c default volume create kept; touch ${file}`)
      assert.doesNotMatch(await runLine(host, 'apt purge meshd'), /apt purge/)
      await host.run(`[ -e ${file} ]`)
      // The exit code is not checked, because /var/lib/docker is a mount point here and cannot be removed.
      await host.attempt('apt purge docker.io')
      await host.run(`[ ! -e ${file} ]`)
    }
    await Promise.all([n(2), n(3)].map(purge))
  })
})
