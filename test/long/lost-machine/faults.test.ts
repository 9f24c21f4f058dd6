// The site of docs/operate/lost-machine.md loses a machine, and nobody runs a command. The PostgreSQL example quotes the reported times.
import assert from 'node:assert/strict'
import { after, before, describe, test, type TestContext } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { lines } from '#test/support/meshctl.ts'
import { inSeconds, moveAddressTo, runOnMachine } from './example-cluster.ts'
import {
  execOn,
  measureOutage,
  startReplicatedSite,
  waitUntilWhole,
  type ReplicatedSite,
} from './replicated-site.ts'
import { startVisitor } from './site.ts'

describe('a site on three machines', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let site: ReplicatedSite
  before(async () => void (site = await startReplicatedSite(scope)))
  after(() => scope.disposeAsync())

  async function findLeader(): Promise<Machine> {
    const { machines } = site.fixture
    const rows = await lines(
      machines[0].daemon,
      'node',
      'ls',
      '--format={{.Hostname}} {{.ManagerStatus}}',
    )
    const leader = machines.find(({ name }) => rows.includes(`${name} Leader`))
    assert.ok(leader)
    return leader
  }

  async function findSyncStandby(): Promise<Machine> {
    const query = "curl -so /dev/null -w '%{http_code}' localhost:8008/synchronous"
    for (const machine of site.fixture.machines) {
      if ((await execOn(site, machine, 'db_pg', query)) === '200') return machine
    }
    assert.fail('no member is the synchronous standby')
  }

  /** Makes the worst case: meshd's leader also gets the address, the primary and the leader of etcd. */
  async function gatherRoles(): Promise<Machine> {
    const leader = await findLeader()
    await moveAddressTo(leader, () => site.provider.holder === leader)
    if ((await waitUntilWhole(site)) !== leader) {
      // A switchover would accept only the synchronous standby.
      await execOn(site, leader, 'db_pg', 'patronictl failover --force --candidate $(hostname)')
    }
    const ownId = '$(etcdctl member list | grep $(hostname) | cut -d, -f1)'
    const moveLeader = `etcdctl --endpoints etcd1:2379,etcd2:2379,etcd3:2379 move-leader ${ownId}`
    await execOn(site, leader, 'db_etcd', moveLeader)

    const roles = [await waitUntilWhole(site), site.provider.holder, await findLeader()]
    assert.deepEqual(
      roles.map((machine) => machine?.name),
      [leader.name, leader.name, leader.name],
    )
    return leader
  }

  /** Drops the packets between a machine and the other two. Visitors and the provider stay reachable. */
  async function setCutOff(lost: Machine, isCutOff: boolean): Promise<void> {
    const dropFrom = ({ daemon }: Machine): string =>
      `iptables -t raw ${isCutOff ? '-I' : '-D'} PREROUTING -s ${daemon.address} -j DROP`
    for (const peer of site.fixture.machines.filter((machine) => machine !== lost)) {
      await Promise.all([runOnMachine(lost, dropFrom(peer)), runOnMachine(peer, dropFrom(lost))])
    }
  }

  async function waitUntilAddressLeaves(t: TestContext, lost: Machine): Promise<void> {
    const startedMs = performance.now()
    await waitFor('the address moves', () => ![lost, null].includes(site.provider.holder), 120_000)
    t.diagnostic(`the address moved after ${inSeconds(performance.now() - startedMs)}`)
  }

  test('loses no confirmed write in a power cut of the machine with every role', async (t) => {
    const { fixture, provider } = site
    const lost = await gatherRoles()
    const { assignments } = provider

    await measureOutage(t, site, 'power cut', () =>
      Promise.all([waitUntilAddressLeaves(t, lost), fixture.cutPower(lost)]),
    )
    await measureOutage(t, site, 'return from the power cut', async () => {
      await fixture.powerOn(lost)
      assert.notEqual((await waitUntilWhole(site)).name, lost.name)
    })
    assert.equal(provider.assignments, assignments + 1)
  })

  test('loses no confirmed write of either side while that machine is cut off', async (t) => {
    const { provider } = site
    const lost = await gatherRoles()
    const { assignments } = provider
    await using strandedVisitor = await startVisitor(() => lost.daemon.address, 10_000_000)
    await strandedVisitor.waitForWrites()

    await measureOutage(t, site, 'partition', async () => {
      await setCutOff(lost, true)
      await waitUntilAddressLeaves(t, lost)
    })
    await measureOutage(t, site, 'return from the partition', async () => {
      await setCutOff(lost, false)
      assert.notEqual((await waitUntilWhole(site)).name, lost.name)
    })

    await strandedVisitor.waitForWrites()
    await strandedVisitor.assertComplete()
    assert.equal(provider.assignments, assignments + 1)
  })

  test('loses no confirmed write in a power cut of all machines', async (t) => {
    const { fixture } = site
    await measureOutage(t, site, 'power cut of all machines', async () => {
      await Promise.all(fixture.machines.map((machine) => fixture.cutPower(machine)))
      await Promise.all(fixture.machines.map((machine) => fixture.powerOn(machine)))
      await waitUntilWhole(site)
    })
  })

  test('loses no confirmed write in a power cut of the synchronous standby', async (t) => {
    // The address would take longer to leave the standby's machine than the database takes to recover.
    const primary = await waitUntilWhole(site)
    await moveAddressTo(primary, () => site.provider.holder === primary)
    await waitUntilWhole(site)

    const lost = await findSyncStandby()
    await measureOutage(t, site, 'power cut of the standby', () => site.fixture.cutPower(lost))
  })
})
