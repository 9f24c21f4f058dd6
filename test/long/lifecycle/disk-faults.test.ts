// Fills and freezes the disk of one node's data directory, on three real engines.
import assert from 'node:assert/strict'
import { truncateSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import {
  containerRunsOf,
  createService,
  placedTasksOf,
  removeAndWait,
  waitForRole,
  waitForSpread,
} from '#test/e2e/engines/scenario-context.ts'
import { createOverlay, waitForOutput } from '#test/e2e/networks/echo-service.ts'
import { waitUntilUp } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { expectFindings } from '#test/support/doctor.ts'
import { eventually } from '#test/support/eventually.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'
import { FaultDisk } from './fault-disk.ts'

const timeoutMs = 90_000

const statusOfN3 = (via: Machine): Promise<string> =>
  dockerOn(via)('node', 'ls', '--filter', 'name=n3', '--format', '{{.Status}}')

async function restart({ daemon }: Machine, meanwhile: () => void): Promise<void> {
  await daemon.stop()
  meanwhile()
  daemon.start()
  await waitUntilUp(daemon)
}

/**
 * Kills the leader and starts it again, so that any manager can win. A leader that stops cleanly always picks the
 * same successor among equal logs, so two managers could hand over to each other for ever.
 */
async function forceElection({ daemon }: Machine): Promise<void> {
  await daemon.killNode()
  daemon.start()
  await waitUntilUp(daemon)
}

describe('a full or hanging disk on real engines', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture
  let disk: FaultDisk
  let [n1, n2, n3] = [] as unknown as [Machine, Machine, Machine]
  let runs: readonly string[] = []

  const waitForStatus = (status: string, via = n1): Promise<void> =>
    eventually(async () => assert.equal((await statusOfN3(via)).trim(), status), timeoutMs, 500)
  const waitForLog = (from: number, pattern: RegExp): Promise<void> =>
    eventually(() => assert.match(n3.daemon.log().slice(from), pattern), timeoutMs, 500)
  const createApp = (...flags: string[]) =>
    createService(fixture, 'app', ['--replicas', '6', '--network', 'back', ...flags])

  /** The tasks of `app` run on n1 and n2, and reach the task that n3 has run from the start. */
  async function checkApp(): Promise<void> {
    await waitForSpread(fixture, 'app', [3, 3, 0])
    const [task] = await placedTasksOf(fixture, 'app')
    assert.ok(task !== undefined)
    await waitForOutput(task, 'timeout 4 wget -qO /dev/null http://db && echo ok', 'ok')
    assert.deepEqual(await containerRunsOf(fixture, 'db'), runs)
  }

  async function checkRecovery(): Promise<void> {
    await waitForStatus('Ready')
    await ok(n1, 'service', 'scale', '-d', 'app=7')
    await waitForSpread(fixture, 'app', [3, 3, 1])
    await removeAndWait(fixture, 'app')
  }

  before(async () => {
    disk = scope.use(new FaultDisk())
    fixture = scope.use(await EngineFixture.ofEngines(['system', 'system', 'system']))
    ;[n1, n2, n3] = fixture.machines
    await restart(n3, () => disk.adopt(n3.daemon))
    await createOverlay(fixture, 'back')
    const flags = ['--network', 'back', '--constraint', 'node.hostname==n3']
    await createService(fixture, 'db', flags, fixture.web)
    await waitForSpread(fixture, 'db', [0, 0, 1])
    runs = await containerRunsOf(fixture, 'db')
  })
  after(() => scope.disposeAsync())

  test('a follower with a full disk and no reserve follows in memory, also after a restart', async () => {
    {
      using _ = disk.fill()
      await waitForStatus('Ready (disk full)')
      truncateSync(join(disk.path, 'data/reserve'))
      disk.fill()
      await ok(n1, 'node', 'update', '--label-add', `note=${'x'.repeat(60_000)}`, 'n1')
      await waitForLog(0, /following the catalog in memory/)
      await restart(n3, () => disk.fill())
      await createApp()
      await checkApp()
      assert.match(await ok(n3, 'node', 'ls'), /n3 .*the disk of \S+ is full/)
      await expectFindings(n1.daemon, [])
    }
    await checkRecovery()
    await waitForLog(0, /the raft log has caught up/)
  })

  test('a leader with a hanging disk is replaced, answers commands, and can be demoted', async () => {
    await eventually(
      async () => {
        const status = await ok(n1, 'node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
        const leader = [n1, n2].find(({ name }) => status.includes(`${name} Leader`))
        if (leader !== undefined) await forceElection(leader)
        assert.match(status, /n3 Leader/)
      },
      4 * timeoutMs,
      500,
    )
    const logLength = n3.daemon.log().length
    {
      await using _ = await disk.freeze()
      await n1.daemon.meshctl('node', 'update', '--label-rm', 'note', 'n1')
      await waitForStatus('Ready (disk hangs)', n3)
      await waitForLog(logLength, /the disk of \S+ does not complete writes/)
      await ok(n3, 'node', 'update', '--label-add', 'through=n3', 'n2')
      await createApp()
      await checkApp()
      const { Findings } = await expectFindings(n1.daemon, [])
      assert.ok(Findings.some(({ Problem }) => /^n3: .* does not complete writes/.test(Problem)))
      await ok(n1, 'node', 'demote', 'n3')
      await waitForRole(fixture, n3, false)
      await removeAndWait(fixture, 'app')
      await createApp()
      await checkApp()
    }
    await checkRecovery()
  })

  test('the tasks that a worker with a hanging disk cannot start go elsewhere', async () => {
    {
      await using _ = await disk.freeze()
      // Each task needs a resolv.conf in the data directory.
      await createApp('--dns-search', 'new.test')
      await checkApp()
      assert.match(await ok(n1, 'node', 'ps', 'n3'), /app\.\d .*Shutdown/)
      await waitForStatus('Ready (disk hangs)')
    }
    await checkRecovery()
  })
})
