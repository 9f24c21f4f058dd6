import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import type { LanEngine } from '#test/support/docker/lan-engine.ts'
import {
  allContainers,
  createService,
  removeAndWait,
  containerRunsOf,
  waitForSingleTask,
  runningTasksOf,
  withoutFailedRequests,
  waitForEngineState,
  type Scenario,
  waitForSpread,
  waitForPs,
} from './scenario-context.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

const engineOf = ({ engine }: Machine): LanEngine => {
  assert.ok(engine)
  return engine
}

/**
 * Asserts that n2 gets no new task while its engine is down, gets tasks again after `recover`, and
 * that the containers in `before` keep running.
 */
async function assertAvoidedUntilRecovery(
  fixture: EngineFixture,
  before: readonly string[],
  recover: () => Promise<void>,
): Promise<void> {
  const [first] = fixture.machines
  await waitForEngineState(fixture, 'n2', true)
  await ok(first, 'service', 'scale', 'web=8')
  const nodes = (await runningTasksOf(fixture, 'web')).map(({ node }) => node).sort()
  assert.deepEqual(nodes, ['n1', 'n1', 'n1', 'n2', 'n2', 'n3', 'n3', 'n3'])
  await recover()
  await waitForEngineState(fixture, 'n2', false)
  await ok(first, 'service', 'scale', 'web=9')
  await waitForSpread(fixture, 'web', [3, 3, 3])
  const current = await containerRunsOf(fixture, 'web')
  assert.deepEqual(
    before.filter((run) => !current.includes(run)),
    [],
  )
  await ok(first, 'service', 'scale', 'web=6')
  await waitForSpread(fixture, 'web', [2, 2, 2])
}

/** Failures of an engine, mostly n2's. They expect `web` to have six tasks. */
export const engineFailureScenarios: readonly Scenario[] = [
  {
    name: 'a node whose engine crashed reports it, gets no new tasks and keeps serving',
    only: 'docker',
    async run(fixture) {
      const engine = engineOf(fixture.machines[1])
      const before = await containerRunsOf(fixture, 'web')
      await withoutFailedRequests(fixture, async () => {
        await engine.crash()
        await assertAvoidedUntilRecovery(fixture, before, () => engine.restart())
      })
      const after = await containerRunsOf(fixture, 'web')
      assert.ok(after.every((run) => before.includes(run)))
    },
  },
  {
    name: 'a node whose engine hangs keeps serving, and pending tasks and logs give the reason',
    only: 'docker',
    longReason: 'real-timeout',
    async run(fixture) {
      const [first] = fixture.machines
      const engine = engineOf(fixture.machines[1])
      const before = await containerRunsOf(fixture, 'web')
      engine.hang()
      try {
        await withoutFailedRequests(fixture, () =>
          assertAvoidedUntilRecovery(fixture, before, async () => {
            await createService(fixture, 'there', ['--constraint', 'node.hostname==n2'])
            await waitForPs(
              fixture,
              'there',
              /no suitable node .*container engine does not respond/,
            )
            const { stdout, stderr } = await first.daemon.meshctl('service', 'logs', 'chat')
            assert.match(stdout, /@n1 .*tick/)
            assert.match(
              stderr,
              /meshd: the log of task \w+ on node n2 cannot be read: no response within 15 s$/m,
            )
            engine.resume()
          }),
        )
      } finally {
        engine.resume()
      }
      await waitForSpread(fixture, 'there', [0, 1, 0])
      await removeAndWait(fixture, 'there')
    },
  },
  {
    name: 'an engine is upgraded under its daemon, which then uses the newer API',
    only: 'docker',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const machine = fixture.machines.find(({ engine }) => engine?.kind === 'system')
      assert.ok(machine)
      const before = await containerRunsOf(fixture, 'web')
      await withoutFailedRequests(fixture, () => engineOf(machine).upgrade())
      const flags = ['--constraint', `node.hostname==${machine.name}`]
      // Needs API 1.44, and runs only once the health event has arrived.
      flags.push('--health-cmd', 'true', '--health-start-period', '1m')
      flags.push('--health-start-interval', '200ms')
      await createService(fixture, 'upgraded', flags)
      await waitForSingleTask(fixture, 'upgraded')
      const version = await engineOf(machine).docker('version', '--format', '{{.Server.Version}}')
      await waitFor('the node reports the new version', async () => {
        return (await ok(machine, 'node', 'inspect', machine.name)).includes(`"${version}"`)
      })
      assert.deepEqual(await containerRunsOf(fixture, 'web'), before)
      await removeAndWait(fixture, 'upgraded')
    },
  },
  {
    name: 'containers that were killed with their engine are replaced',
    only: 'docker',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const engine = engineOf(fixture.machines[1])
      const flags = ['--replicas', '3', '--restart-delay', '100ms']
      await createService(fixture, 'mortal', flags)
      await waitForSpread(fixture, 'mortal', [1, 1, 1])
      const [lost] = await fixture.containers(fixture.machines[1], 'mortal')
      assert.ok(lost)
      await engine.kill()
      await engine.restart()
      await waitFor('three containers run again', async () => {
        const current = await allContainers(fixture, 'mortal')
        return current.length === 3 && !current.includes(lost)
      })
      await removeAndWait(fixture, 'mortal')
    },
  },
  {
    name: 'a task whose process ended unreported while no daemon ran is replaced',
    only: 'docker',
    longReason: 'real-timeout',
    async run(fixture) {
      const [, machine] = fixture.machines
      const flags = ['--constraint', 'node.hostname==n2', '--restart-delay', '100ms']
      await createService(fixture, 'unreported', flags)
      await waitForSpread(fixture, 'unreported', [0, 1, 0])
      const [id = ''] = await fixture.containers(machine, 'unreported')
      const pid = Number(await engineOf(machine).docker('inspect', '-f', '{{.State.Pid}}', id))
      const shim = Number(/^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1])
      await machine.daemon.killDaemon()
      // Like a containerd that restarts, a stopped shim keeps the exit from the engine.
      process.kill(shim, 'SIGSTOP')
      try {
        process.kill(pid, 'SIGKILL')
        machine.daemon.start()
        await waitForPs(fixture, 'unreported', /has not reported the exit/)
        await waitForPs(fixture, 'unreported', /Running +Running/)
      } finally {
        process.kill(shim, 'SIGCONT')
      }
      await waitForSpread(fixture, 'unreported', [0, 1, 0])
      await removeAndWait(fixture, 'unreported')
    },
  },
]
