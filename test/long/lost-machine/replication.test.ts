// Mistakes that break the replication of the PostgreSQL example, under writes. Each test starts from the
// state that the test before it left.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { startWebhook } from '#test/support/notify/webhook.ts'
import { testAddress } from './example-cluster.ts'
import {
  measureOutage,
  startReplicatedSite,
  waitUntilWhole,
  type ReplicatedSite,
} from './replicated-site.ts'

/** The state of a container's health check, as `docker inspect` has it. */
interface ContainerHealth {
  readonly Log: readonly { readonly Output: string }[]
}

describe('broken replication', { skip: enginesUnavailable() }, () => {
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
})
