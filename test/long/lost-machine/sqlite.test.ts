// Follows docs/operate/lost-machine.md for a site with SQLite, whose visitors find it by a DNS record in Knot.

import assert from 'node:assert/strict'
import { Resolver } from 'node:dns/promises'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { startKnot } from '#test/support/acme/programs.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { startWebhook, type TestWebhook } from '#test/support/notify/webhook.ts'
import { consoleSteps, patternOf } from '#test/support/package/documents.ts'
import { readSourceFile } from '#tools/packaging/release.ts'
import {
  inSeconds,
  moveAddressTo,
  startExampleCluster,
  testAddress,
  type ExampleCluster,
} from './example-cluster.ts'
import { querySite, siteHost, writeSite } from './site.ts'

const guide = readSourceFile('docs/operate/lost-machine.md')
const shownAlert = /```text\n([^]*?)\n```/.exec(guide)?.[1]?.split('\n') ?? []

/** The constraint only makes n2 the first home, as in the guide. */
const volumeFile = `
services:
  web:
    volumes: ['data:/data']
    deploy: { placement: { constraints: [node.hostname==n2] } }
volumes: { data: {} }
`

function assertShows(output: string, shown: readonly string[]): void {
  assert.notDeepEqual(shown, [])
  for (const line of shown) assert.match(output, patternOf(line))
}

describe('a site with SQLite and a DNS record', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  const resolver = new Resolver()
  let cluster: ExampleCluster
  let webhook: TestWebhook
  let home: Machine

  async function findSite(): Promise<string> {
    const [address = '', ...others] = await resolver.resolve4(siteHost)
    assert.deepEqual(others, [])
    return address
  }
  const findAlert = () =>
    webhook.events().find(({ kind }) => kind === 'node-down') ?? assert.fail('no alert')
  const addNote = (note: string) =>
    querySite(findSite, `insert or ignore into notes values ('${note}')`)
  const readNotes = () => querySite(findSite, 'select note from notes order by rowid')

  async function deployAddress({ fixture, address }: ExampleCluster): Promise<void> {
    const knot = scope.use(await startKnot(testAddress, []))
    resolver.setServers([knot.address])
    const addresses = fixture.machines.map(({ name, daemon }) => `${name}=${daemon.address}`)
    const variables = [
      `DNS_SERVER="${knot.address.replace(':', ' ')}"`,
      'ZONE=a.test',
      `RECORD=${siteHost}`,
      `ADDRESSES="${addresses.join(' ')}"`,
    ]
    address.write('.env', variables.join('\n'))
    address.write('key.txt', `${knot.tsigKey}\n`)
    await address.run(address.commands('A DNS record'))
    await moveAddressTo(home, async () => (await findSite()) === home.daemon.address)
  }

  before(async () => {
    cluster = await startExampleCluster(scope)
    const { fixture, postgres } = cluster
    home = fixture.machines[1]
    webhook = scope.use(await startWebhook(undefined, testAddress))
    await ok(home, 'notify', 'add', webhook.url)
    await deployAddress(cluster)

    writeSite(postgres)
    postgres.write('volume.yaml', volumeFile)
    await postgres.run(`docker build -t postgres-ha . && meshctl image push postgres-ha
      meshctl stack deploy -c site.yaml -c volume.yaml blog
      meshctl service update --constraint-rm node.hostname==n2 blog_web
      meshctl exec blog_web dd if=/dev/urandom of=/data/uploads bs=1MB count=100`)
    await querySite(findSite, 'create table if not exists notes (note text unique)')
  })
  after(() => scope.disposeAsync())

  test("takes writes after the alert's command, and has lost only what followed the backup", async (t) => {
    const { fixture, postgres } = cluster
    await addNote('before the backup')
    await postgres.run('meshctl backup target add local node:n1 && meshctl backup run blog')
    await addNote('after the backup')
    assert.equal(await findSite(), home.daemon.address)

    const cutMs = performance.now()
    await fixture.cutPower(home)
    await waitFor(
      'the record changes',
      async () => (await findSite()) !== home.daemon.address,
      120_000,
    )
    t.diagnostic(`the record changed after ${inSeconds(performance.now() - cutMs)}`)

    const { title, detail, remedy } = await eventually(findAlert, 240_000, 200)
    t.diagnostic(`the alert came after ${inSeconds(performance.now() - cutMs)}`)

    const [step] = consoleSteps(guide)
    assert.ok(step && remedy.includes(step.command.replace(' --yes', '')), remedy)
    const commandMs = performance.now()
    const output = await postgres.run(`${step.command} 2>&1`)
    await addNote('after the failover')
    t.diagnostic(
      `the first write came ${inSeconds(performance.now() - commandMs)} after the command`,
    )
    t.diagnostic(`power cut: ${inSeconds(performance.now() - cutMs)} without writes`)
    assertShows(`${title}\n${detail}\nTry: ${remedy}`, shownAlert)
    assertShows(output, step.shown)
    assert.deepEqual(await readNotes(), ['before the backup', 'after the failover'])
  })

  test('keeps its new data and its record when the machine returns', async () => {
    const address = await findSite()
    await cluster.fixture.powerOn(home)
    const formerHome = () => home.daemon.address
    const notes = await querySite(formerHome, 'select note from notes order by rowid')
    assert.deepEqual(notes, ['before the backup', 'after the failover'])
    assert.equal(await findSite(), address)
  })

  test('a claim that the name server refuses fails its task', async () => {
    const { address } = cluster
    address.write('key.txt', `hmac-sha256:acme-key:${btoa('another key')}\n`)
    const rotation = address.run('meshctl secret rotate dns_key key.txt')
    await assert.rejects(rotation, /non-zero exit \(1\)/)
    assert.match(await address.run('meshctl service logs address_claim 2>&1'), /BADSIG|TSIG/)
  })
})
