// The site of docs/operate/lost-machine.md, under writes: mistakes break its replication, and then it loses a machine
// while nobody runs a command. Each test starts from the state that the test before it left. The PostgreSQL example
// quotes the reported times.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test, type TestContext } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { lines, ok } from '#test/support/meshctl.ts'
import { startWebhook } from '#test/support/notify/webhook.ts'
import { inSeconds, moveAddressTo, runOnMachine, testAddress } from './example-cluster.ts'
import {
  execOn,
  measureOutage,
  startReplicatedSite,
  waitUntilWhole,
  type ReplicatedSite,
} from './replicated-site.ts'
import { startVisitor } from './site.ts'

/** The state of a container's health check, as `docker inspect` has it. */
interface ContainerHealth {
  readonly Log: readonly { readonly Output: string }[]
}

describe('a site on three machines', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let site: ReplicatedSite
  before(async () => void (site = await startReplicatedSite(scope)))
  after(() => scope.disposeAsync())

  const meshctl = (...args: string[]): Promise<string> => ok(site.fixture.machines[0], ...args)
  const onPrimary = (sql: string): Promise<string> =>
    meshctl('exec', 'db_pg', 'on-primary', 'psql', '-Atc', sql)
  const setPassword = (password: string): Promise<string> =>
    onPrimary(`alter role replicator password '${password}'`)

  async function listMembers(): Promise<string[]> {
    const { fixture } = site
    const ids = await Promise.all(fixture.machines.map((it) => fixture.containers(it, 'db_pg')))
    return ids.flat()
  }

  /** Whether the five health checks that an engine keeps of a member have all printed `reason`. */
  async function keepsFailing(reason: string): Promise<boolean> {
    for (const machine of site.fixture.machines) {
      const [id] = await site.fixture.containers(machine, 'db_pg')
      if (id === undefined || machine.engine === null) continue
      const health = await machine.engine.docker('inspect', '--format={{json .State.Health}}', id)
      const { Log } = JSON.parse(health) as ContainerHealth
      if (Log.filter(({ Output }) => Output.includes(reason)).length === 5) return true
    }
    return false
  }

  /** Starts an update, and checks that it replaces one member, which fails its check for `reason`. */
  async function assertStopsAtFirstMember(command: string, reason: string): Promise<void> {
    const formerMembers = await listMembers()
    await site.postgres.run(command)

    // Five checks take longer than the update's delay between two members.
    await eventually(async () => assert.ok(await keepsFailing(reason), reason), 180_000, 2000)
    const untouched = (await listMembers()).filter((id) => formerMembers.includes(id))
    assert.equal(untouched.length, 2)
    assert.equal(await updateState(), 'updating')
  }

  const updateState = async (): Promise<string> =>
    (await meshctl('service', 'inspect', '--format={{.UpdateStatus.State}}', 'db_pg')).trim()

  test('a rotation without ALTER ROLE stops at the first member, and goes on after it', async (t) => {
    site.postgres.write('password.txt', 'second\n')
    await measureOutage(t, site, 'wrong rotation', () =>
      assertStopsAtFirstMember(
        'meshctl secret rotate --detach db_replication_password password.txt',
        'does not stream',
      ),
    )

    await measureOutage(t, site, 'rest of the rotation', async () => {
      await setPassword('second')
      await eventually(async () => assert.equal(await updateState(), 'completed'), 240_000, 2000)
      await waitUntilWhole(site)
    })
  })

  test('a pg_hba that admits no standby stops at the first member, and is rolled back', async (t) => {
    const { postgres } = site
    const settings = readFileSync(join(postgres.dir, 'patroni.yaml'), 'utf8')
    postgres.write('patroni.yaml', settings.replace('replicator all', 'replicator 192.0.2.0/24'))
    await measureOutage(t, site, 'wrong pg_hba', () =>
      assertStopsAtFirstMember('meshctl stack deploy --detach db', 'no pg_hba.conf entry'),
    )

    await measureOutage(t, site, 'rollback', async () => {
      await meshctl('service', 'rollback', 'db_pg')
      await waitUntilWhole(site)
    })
  })

  test('a standby that stops streaming raises an alert, which ends when it streams again', async () => {
    const webhook = scope.use(await startWebhook(undefined, testAddress))
    await meshctl('notify', 'add', webhook.url)
    const alerts = () => webhook.events().filter(({ kind }) => kind === 'job-failed')
    // The command is refused if the schedule has just started a run, which serves as well.
    const runJob = () =>
      site.fixture.machines[0].daemon.meshctl('service', 'run', '--detach', 'db_replication')

    await setPassword('third')
    await onPrimary(
      "select pg_terminate_backend(pid) from pg_stat_replication where sync_state = 'async'",
    )
    await runJob()
    await waitFor('the alert arrives', () => alerts().length === 1, 300_000)
    assert.match(alerts()[0]?.title ?? '', /^Job db_replication failed/)
    assert.match(await meshctl('service', 'logs', 'db_replication'), /but these do: pg\d\.$/m)

    await setPassword('second')
    await runJob()
    await waitFor('the alert ends', () => alerts().length === 2, 300_000)
    assert.equal(alerts()[1]?.status, 'resolved')
    await site.ledger.assertComplete()
  })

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
