import assert from 'node:assert/strict'
import { waitUntilUp } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { Machine, FailedRequest } from '#test/support/docker/engine-fixture.ts'
import { TcpEchoClients } from '#test/support/load/long-lived-clients.ts'
import { lines, ok } from '#test/support/meshctl.ts'
import { engineFailureScenarios } from './engine-failure-scenarios.ts'
import { LogFollower, startLinesOf } from './log-scenarios.ts'
import {
  assertOldHomeStaysIdle,
  databaseRestoreScenario,
  failoverScenario,
  restoreScenario,
} from './restore-scenarios.ts'
import {
  waitForRole,
  idsOf,
  execInTask,
  placedTasksOf,
  createService,
  containerRunsOf,
  removeServices,
  withoutFailedRequests,
  webPort,
  runningTasksOf,
  waitForSpread,
  nodeStateOf,
  type Scenario,
} from './scenario-context.ts'

const echoPort = 18_079

function updateUnderLoad(order: string): Scenario {
  return {
    name: `a ${order} update replaces every task and fails no request`,
    async run(fixture) {
      const [first] = fixture.machines
      const before = idsOf(await runningTasksOf(fixture, 'web'))
      await withoutFailedRequests(fixture, async () => {
        await ok(first, 'service', 'update', '--update-order', order, '--force', 'web')
      })
      const after = idsOf(await runningTasksOf(fixture, 'web'))
      assert.equal(after.length, 3)
      assert.deepEqual(
        after.filter((id) => before.includes(id)),
        [],
      )
      await waitForSpread(fixture, 'web', [1, 1, 1])
    },
  }
}

/** Creates, scales and updates the service `web`, and leaves it with three tasks for the node scenarios. */
export const webScenarios: readonly Scenario[] = [
  {
    name: 'a service is created, responds on every node, and is scaled up and down',
    async run(fixture) {
      const [first, second, third] = fixture.machines
      await ok(
        first,
        ...['service', 'create', '--name', 'web', '--replicas', '3', '-p', `${webPort}:80`],
        ...['--label', 'mesh.drain=2s', '--update-monitor', '1s', '--rollback-monitor', '1s'],
        ...['--stop-signal', 'SIGKILL', '--restart-delay', '500ms', ...fixture.web],
      )
      await waitForSpread(fixture, 'web', [1, 1, 1])
      for (const machine of fixture.machines) {
        const responders = new Set<string>()
        await waitFor(`all three tasks respond on ${machine.name}`, async () => {
          responders.add((await fixture.get(machine, webPort)).task)
          return responders.size === 3
        })
      }
      await withoutFailedRequests(fixture, async () => {
        await ok(second, 'service', 'scale', 'web=6')
        await waitForSpread(fixture, 'web', [2, 2, 2])
        await ok(third, 'service', 'scale', 'web=3')
        await waitForSpread(fixture, 'web', [1, 1, 1])
      })
    },
  },
  { ...updateUnderLoad('stop-first'), longReason: 'variant-in-ci' },
  updateUnderLoad('start-first'),
  {
    name: 'a failing update is rolled back with its reason, and fails no request',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const [, second] = fixture.machines
      await withoutFailedRequests(fixture, async () => {
        const failing = ['--update-failure-action', 'rollback', '--entrypoint', '/no/such/program']
        const { code, stderr } = await second.daemon.meshctl('service', 'update', ...failing, 'web')
        assert.equal(code, 7, stderr)
        assert.match(stderr, /rolled back due to failure or early termination of task/)
      })
      await waitForSpread(fixture, 'web', [1, 1, 1])
      const history = await ok(second, 'service', 'ps', '--no-trunc', 'web')
      assert.match(history, / \\_ web\.\d .*(Failed|Rejected) .*no\/such\/program/)
    },
  },
]

/**
 * Nodes that are drained, demoted, killed or removed. Each starts from the state of the one before.
 */
export const nodeScenarios: readonly Scenario[] = [
  {
    name: 'a drained node loses its tasks, and gets the new ones once it is active again',
    async run(fixture) {
      const [first, , third] = fixture.machines
      await withoutFailedRequests(fixture, async () => {
        await ok(first, 'node', 'update', '--availability', 'drain', 'n3')
        await waitFor('nothing runs on n3', async () => {
          const tasks = await runningTasksOf(fixture, 'web')
          return tasks.length === 3 && tasks.every(({ node }) => node !== 'n3')
        })
        if (third.engine !== null) {
          await waitFor('n3 has no container', async () => {
            return (await fixture.containers(third, 'web')).length === 0
          })
        }
        await ok(first, 'node', 'update', '--availability', 'active', 'n3')
        await ok(first, 'service', 'scale', 'web=6')
      })
      await waitForSpread(fixture, 'web', [2, 2, 2])
    },
  },
  {
    name: 'a paused node keeps its task of a global service, and gets no new tasks',
    longReason: 'rule-tested-in-ci',
    async run(fixture) {
      const [first] = fixture.machines
      await createService(fixture, 'all', ['--mode', 'global'])
      await waitForSpread(fixture, 'all', [1, 1, 1])
      await ok(first, 'node', 'update', '--availability', 'pause', 'n2')
      await createService(fixture, 'four', ['--replicas', '4'])
      await waitForSpread(fixture, 'four', [2, 0, 2])
      await waitForSpread(fixture, 'all', [1, 1, 1])
      await ok(first, 'node', 'update', '--availability', 'active', 'n2')
      await removeServices(fixture, 'all', 'four')
    },
  },
  {
    name: 'demoting and promoting a node replaces no task and fails no request',
    async run(fixture) {
      const [first, , third] = fixture.machines
      const before = idsOf(await runningTasksOf(fixture, 'web'))
      await withoutFailedRequests(fixture, async () => {
        await ok(first, 'node', 'demote', 'n3')
        await waitForRole(fixture, third, false)
        await ok(first, 'node', 'promote', 'n3')
        await waitForRole(fixture, third, true)
      })
      assert.deepEqual(idsOf(await runningTasksOf(fixture, 'web')), before)
    },
  },
  {
    name: 'killing a daemon breaks no connection, and the next one adopts its containers',
    only: 'docker',
    async run(fixture) {
      const [, { daemon }] = fixture.machines
      const echo = ['busybox', 'nc', '-ll', '-p', '80', '-e', 'cat']
      await createService(fixture, 'echo', ['--replicas', '3', '-p', `${echoPort}:80`], echo)
      await waitForSpread(fixture, 'echo', [1, 1, 1])
      const before = [await containerRunsOf(fixture, 'web'), await containerRunsOf(fixture, 'echo')]
      const machines = fixture.machines.flatMap((machine) => Array<Machine>(10).fill(machine))
      const echoClients = new TcpEchoClients(
        await Promise.all(machines.map((machine) => fixture.connect(machine, echoPort))),
      )
      const local = (await placedTasksOf(fixture, 'echo')).find(
        ({ machine }) => machine.name === 'n2',
      )
      assert.ok(local !== undefined)
      const listeners = (await execInTask(local, 'ps')).match(/\bcat$/gm) ?? []
      assert.ok(listeners.length > 0, 'no client is connected to the container on n2')
      await withoutFailedRequests(fixture, async () => {
        await daemon.killDaemon()
        const echoesBefore = echoClients.done
        // The node's ingress and containers now run without a daemon.
        await waitFor('the echoes continue', async () => echoClients.done > echoesBefore + 300)
        daemon.start()
        await waitUntilUp(daemon)
        await waitForSpread(fixture, 'web', [2, 2, 2])
        await waitForSpread(fixture, 'echo', [1, 1, 1])
      })
      await echoClients.end()
      assert.deepEqual(echoClients.failed, [])
      const after = [await containerRunsOf(fixture, 'web'), await containerRunsOf(fixture, 'echo')]
      assert.deepEqual(after, before)
      assert.equal(await nodeStateOf(fixture, 'n2'), 'ready')
      await removeServices(fixture, 'echo')
    },
  },
  ...engineFailureScenarios,
  restoreScenario,
  {
    name: 'the tasks of a lost node are rescheduled, and log readers get a warning',
    async run(fixture) {
      const [first, second, third] = fixture.machines
      const failoverMs = 3000
      let lostMs = Infinity
      await ok(first, 'swarm', 'update', '--dispatcher-heartbeat', '1s')
      // The drain of n3 moved its task of `chat`, so give it new ones.
      await ok(first, 'service', 'scale', 'chat=6')
      assert.ok((await runningTasksOf(fixture, 'chat')).some(({ node }) => node === 'n3'))
      using follower = new LogFollower(first, 'chat')
      await follower.waitForOutput(/@n3 .*tick/)
      const startedMs = performance.now()
      const failures = await fixture.underLoad(webPort, [first, second], async () => {
        await fixture.cutPower(third)
        lostMs = performance.now() - startedMs
        await waitForSpread(fixture, 'web', [3, 3, 0])
      })
      assert.deepEqual(failures.filter(isAfter(lostMs + failoverMs)), [])
      assert.equal(await nodeStateOf(fixture, 'n3'), 'down')
      await follower.waitForWarning(/meshd: node n3 cannot be reached: its log lines are missing$/m)
      await follower.waitForMore()
      for (const slot of [1, 2, 3]) {
        await follower.waitForOutput(new RegExp(`chat\\.${slot}\\.\\w+@n[12] `))
      }
      follower.assertNoDuplicates()
      const logs = await second.daemon.meshctl('service', 'logs', '--raw', 'chat')
      assert.equal(logs.code, 0, logs.stderr)
      assert.match(logs.stderr, /^meshd: node n3 cannot be reached: its log lines are missing$/m)
      assert.ok(startLinesOf(logs.stdout).length >= 2, logs.stdout)
    },
  },
  failoverScenario,
  databaseRestoreScenario,
  {
    name: 'every surviving manager lists the past events, also after a restart',
    longReason: 'rule-tested-in-ci',
    async run(fixture) {
      const [first, second] = fixture.machines
      const ofService = ['--filter', 'type=service', '--filter', 'event=create']
      const created = await eventsOf(second, ...ofService)
      await second.daemon.stop()
      second.daemon.start()
      await waitUntilUp(second.daemon)
      await waitFor('the two managers have a leader again', async () => {
        return (await nodeStateOf(fixture, 'n2')) === 'ready'
      })
      for (const machine of [first, second]) {
        const all = (await eventsOf(machine)).join('\n')
        assert.match(all, /service create .*name=web/)
        assert.match(all, /service update .*name=web.*replicas\.new=6, replicas\.old=3/)
        assert.match(all, /service update .*name=web.*updatestate\.new=rollback_completed/)
        assert.match(
          all,
          /node update .*availability\.new=drain.*name=n3|node update .*name=n3.*drain/,
        )
        assert.match(all, /node update .*name=n3.*state\.new=down/)
        assert.match(all, /task update .*name=web\.\d.*state\.new=running/)
        assert.match(all, /task update .*name=words\.1\..*reason=.*exit \(3\)/)
      }
      assert.deepEqual(await eventsOf(second, ...ofService), created)
    },
  },
  {
    name: 'a lost node returns without its old containers, and gets tasks again',
    async run(fixture) {
      const [first, , third] = fixture.machines
      await fixture.powerOn(third)
      await waitFor('n3 is ready', async () => {
        return (await nodeStateOf(fixture, 'n3')) === 'ready'
      })
      await assertOldHomeStaysIdle(fixture)
      // Processes end with their daemon: after the restart of n2 all may be on n1.
      await ok(first, 'service', 'scale', 'web=0')
      // A node is ready a moment before it follows the catalog, and gets no task until then.
      await ok(first, 'service', 'update', '--replicas=3', '--replicas-max-per-node=1', 'web')
      await waitForSpread(fixture, 'web', [1, 1, 1])
      assert.equal((await fixture.get(third, webPort)).status, 200)
      await ok(first, 'service', 'rm', 'web', 'chat')
      await waitFor('the engines are clean', async () => {
        await fixture.assertNothingLeft()
        return true
      })
      assert.deepEqual(await lines(first.daemon, 'service', 'ls', '-q'), [])
    },
  },
  {
    name: 'a node that leaves removes its containers and its task network',
    async run(fixture) {
      const [first, , third] = fixture.machines
      await createService(fixture, 'three', ['--replicas', '3'])
      await waitForSpread(fixture, 'three', [1, 1, 1])
      await ok(first, 'node', 'demote', 'n3')
      await waitForRole(fixture, third, false)
      await ok(third, 'swarm', 'leave')
      await waitFor('its tasks run elsewhere', async () => {
        const nodes = (await runningTasksOf(fixture, 'three')).map(({ node }) => node)
        return nodes.length === 3 && !nodes.includes('n3')
      })
      if (third.engine !== null) assert.equal(await third.engine.docker('ps', '-aq'), '')
      await waitFor('its task network is removed', async () => {
        return !(await third.engine?.docker('network', 'ls'))?.includes('meshd-')
      })
      assert.equal(await nodeStateOf(fixture, 'n3'), 'down')
      await ok(first, 'node', 'rm', 'n3')
      assert.doesNotMatch(await ok(first, 'node', 'ls'), / n3 /)
      await removeServices(fixture, 'three')
    },
  },
]

const eventsOf = ({ daemon }: Machine, ...flags: string[]): Promise<string[]> =>
  lines(daemon, 'events', '--since', '1h', '--until', '0s', ...flags)

const isAfter =
  (sinceMs: number) =>
  ({ atMs }: FailedRequest): boolean =>
    atMs > sinceMs
