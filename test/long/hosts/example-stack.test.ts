// The package on Debian 12 and 13 behind firewalld, with the example stack under load. Each test starts
// from the state that the one before it left.

import assert from 'node:assert/strict'
import { cpSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { productRoot } from '#platform/runtime/paths.ts'
import { exampleImages } from '#test/e2e/stacks/example-images.ts'
import { eventually } from '#test/support/eventually.ts'
import { DebianLan, hostsUnavailable, type DebianHost } from '#test/support/hosts/debian-hosts.ts'
import {
  failuresDuring,
  findingsOn,
  firewallScript,
  formCluster,
  installMeshd,
  runOnAll,
} from '#test/support/hosts/host-cluster.ts'
import type { OpenLoopOptions } from '#test/support/load/open-loop.ts'

const skip = hostsUnavailable('nginx', 'perl') ?? false
const urlOf = ({ address }: DebianHost): string => `http://${address}:8080/`

const loadOn = (hosts: readonly DebianHost[]): OpenLoopOptions => ({
  urls: hosts.map(urlOf),
  periodMs: 200,
  keepAliveClients: 0,
})

const suites = ['bookworm', 'trixie', 'bookworm'] as const

describe('Debian 12 and 13 with firewalld', { skip }, () => {
  let lan: DebianLan
  const first = (): DebianHost => lan.hosts[0] as DebianHost

  async function waitUntilHealthy(): Promise<void> {
    await first().poll(`
        [ "$(meshctl node ls --format '{{.Status}}' | grep -c Ready)" = 3 ]
        [ "$(meshctl service ls | grep -cE '_(app|proxy) .* 2/2|_db .* 1/1')" = 3 ]`)
    for (const host of lan.hosts) {
      await host.poll(`for _ in 1 2 3 4; do curl -f -m 10 ${urlOf(host)} | grep 'first note'; done`)
    }
  }

  before(async () => {
    lan = new DebianLan()
    await lan.boot(suites)
    await installMeshd(lan, exampleImages())
    await runOnAll(lan, firewallScript('firewalld'))
    await runOnAll(lan, 'systemctl restart docker')
    await formCluster(lan)
    cpSync(join(productRoot, 'docs/examples/notes'), lan.share, { recursive: true })
    writeFileSync(join(lan.share, 'db_password.txt'), 'correct horse\n')
  })
  after(() => lan[Symbol.asyncDispose]())

  test('the example stack runs, and the firewall closes the cluster ports to clients', async () => {
    await first().run(
      'meshctl stack deploy --resolve-image never -c compose.yaml -c order.yaml notes',
    )
    await waitUntilHealthy()
    for (const { address } of lan.hosts) {
      const signal = AbortSignal.timeout(3000)
      await assert.rejects(fetch(`http://${address}:2377`, { signal }), (error: Error) =>
        signal.aborted ? true : /EHOSTUNREACH/.test(String(error.cause)),
      )
    }
    const errors = async () =>
      (await findingsOn(first())).filter(({ Severity }) => Severity === 'error')
    await eventually(async () => assert.deepEqual(await errors(), []))
  })

  for (const at of suites.keys()) {
    test(`a reboot of h${at + 1} fails no request on the others, unless it has the database`, async () => {
      const host = lan.hosts[at] as DebianHost
      const home = await first().run("meshctl volume inspect -f '{{.Home}}' notes_data")
      const others = lan.hosts.filter((other) => other !== host)
      const failed = await failuresDuring(loadOn(others), async () => {
        await host.shutDown()
        await host.boot()
        await waitUntilHealthy()
      })
      if (home === host.name) assert.notDeepEqual(failed, [])
      else assert.deepEqual(failed, [])
    })
  }
})
