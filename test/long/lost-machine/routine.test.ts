// Routine work on the site of docs/operate/lost-machine.md, under writes. Each test starts from the state that the
// test before it left. The guide quotes the reported times.
import assert from 'node:assert/strict'
import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { joinLine, waitUntilUp } from '#test/support/daemon.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { waitUntilDown } from '../volumes/database-cluster.ts'
import { floatingIp } from './hetzner-stand-in.ts'
import {
  deployShop,
  execOn,
  measureOutage,
  startReplicatedSite,
  waitUntilWhole,
  type ReplicatedSite,
} from './replicated-site.ts'
import { querySite } from './site.ts'

describe('routine work on a site on three machines', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let site: ReplicatedSite
  before(async () => void (site = await startReplicatedSite(scope)))
  after(() => scope.disposeAsync())

  const execOnAll = (service: string, command: string): Promise<string[]> =>
    Promise.all(site.fixture.machines.map((machine) => execOn(site, machine, service, command)))
  const places = () => Promise.all(['db_pg', 'db_etcd'].map((it) => execOnAll(it, 'hostname')))

  async function drainAndReboot(machine: Machine): Promise<void> {
    const { fixture, provider, ledger } = site
    await ok(machine, 'node', 'update', '--availability=drain', machine.name)
    await waitFor('the address has left', () => ![machine, null].includes(provider.holder))
    for (const service of ['db_pg', 'db_etcd', 'db_primary', 'shop_web']) {
      await waitFor(
        `${service} has stopped`,
        async () => (await fixture.containers(machine, service)).length === 0,
      )
    }

    await machine.daemon.stop()
    await machine.engine?.shutDown()
    await ledger.waitForWrites()
    await fixture.powerOn(machine)
    await eventually(() => ok(machine, 'node', 'update', '--availability=active', machine.name))
    await waitUntilWhole(site)
  }

  test('a drain and a reboot of each node leave each member on its node', async (t) => {
    const formerPlaces = await places()
    for (const machine of site.fixture.machines) {
      await measureOutage(t, site, `drain and reboot of ${machine.name}`, () =>
        drainAndReboot(machine),
      )
    }
    assert.deepEqual(await places(), formerPlaces)
  })

  test('an update gives each member a new image and a new setting', async (t) => {
    const { postgres } = site
    appendFileSync(join(postgres.dir, 'Dockerfile'), 'ENV BUILD=2\n')
    appendFileSync(join(postgres.dir, 'patroni.yaml'), '    shared_buffers: 64MB\n')
    await measureOutage(t, site, 'update', async () => {
      await postgres.run('meshctl stack deploy --build db')
      await waitUntilWhole(site)
    })

    for (const service of ['db_pg', 'db_etcd', 'db_primary']) {
      assert.deepEqual(await execOnAll(service, 'echo $BUILD'), ['2', '2', '2'])
    }
    assert.deepEqual(await execOnAll('db_pg', 'psql -Atc "show shared_buffers"'), [
      '64MB',
      '64MB',
      '64MB',
    ])
  })

  test('the members of a machine that is gone start anew on its successor', async (t) => {
    const { fixture, postgres } = site
    const [manager, , lost] = fixture.machines
    let commands = postgres.commands('Replace a member')
    for (const service of ['db_pg', 'db_etcd']) {
      const slot = (await execOn(site, lost, service, 'hostname')).at(-1)
      commands = commands.replace(`${service}-2`, `${service}-${slot}`)
    }

    await measureOutage(t, site, 'replacement of a machine', async () => {
      await fixture.erase(lost)
      await waitUntilDown(manager, lost)
      await ok(manager, 'node', 'demote', lost.name)
      await eventually(() => ok(manager, 'node', 'rm', '--force', lost.name))
      lost.daemon.start(await joinLine(manager.daemon, 'manager'))
      await waitUntilUp(lost.daemon)
      await postgres.run(commands)
      await waitUntilWhole(site)
    })
  })

  test('only the named stack reaches the database, and only with the password', async () => {
    const { fixture, postgres } = site
    await postgres.run(
      'meshctl service create --name other --init --network db_clients postgres-ha sleep infinity',
    )
    const errorIn = async (service: string): Promise<string> => {
      const psql = ['psql', '-w', '-h', 'db_primary', '-U', 'app', '-l']
      return (await fixture.machines[0].daemon.meshctl('exec', service, ...psql)).stderr
    }
    assert.match(await errorIn('other'), /Connection refused/)
    assert.match(await errorIn('shop_web'), /no password supplied/)
  })

  test('a new stack gets every write from a backup', async (t) => {
    const { postgres, ledger } = site
    await measureOutage(t, site, 'backup', () =>
      postgres.run('meshctl backup target add local node:n1 && meshctl backup run db'),
    )
    await ledger[Symbol.asyncDispose]()
    await postgres.run('meshctl backup run db_pg-1 && meshctl backup verify db_pg-1')

    await postgres.run(postgres.commands('Restore a backup'))
    await deployShop(site.postgres, 'db2')
    await postgres.run('meshctl service rm other && meshctl stack rm db')
    await ledger.assertComplete()
    await querySite(
      () => floatingIp.address,
      'insert into ledger values (0) on conflict do nothing',
    )
  })
})
