import assert from 'node:assert/strict'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { lines, ok } from '#test/support/meshctl.ts'
import {
  createService,
  removeServices,
  type Scenario,
  waitForSpread,
  waitForPs,
} from './scenario-context.ts'

const updateLabel = (fixture: EngineFixture, flag: 'add' | 'rm', label: string, node: string) =>
  ok(fixture.machines[0], 'node', 'update', `--label-${flag}`, label, node)

/** Constraints, restart policies and overlapping updates. */
export const placementScenarios: readonly Scenario[] = [
  {
    name: 'tasks follow a constraint as node labels are added and removed',
    longReason: 'rule-tested-in-ci',
    async run(fixture) {
      await createService(fixture, 'picky', [
        '--replicas',
        '2',
        '--constraint',
        'node.labels.disk==ssd',
      ])
      await waitForPs(fixture, 'picky', /no suitable node .*constraint node\.labels\.disk==ssd/)
      await updateLabel(fixture, 'add', 'disk=ssd', 'n2')
      await waitForSpread(fixture, 'picky', [0, 2, 0])
      await updateLabel(fixture, 'add', 'disk=ssd', 'n3')
      await updateLabel(fixture, 'rm', 'disk', 'n2')
      await waitForSpread(fixture, 'picky', [0, 0, 2])
      await waitForPs(fixture, 'picky', /Rejected .*assigned node no longer meets constraints/)
      await updateLabel(fixture, 'rm', 'disk', 'n3')
      await waitForSpread(fixture, 'picky', [0, 0, 0])
      await removeServices(fixture, 'picky')
    },
  },
  {
    name: 'no node gets more than --replicas-max-per-node tasks',
    longReason: 'rule-tested-in-ci',
    async run(fixture) {
      await createService(fixture, 'few', ['--replicas', '4', '--replicas-max-per-node', '1'])
      await waitForSpread(fixture, 'few', [1, 1, 1])
      await waitForPs(fixture, 'few', /no suitable node .*max replicas/)
      await removeServices(fixture, 'few')
    },
  },
  {
    name: 'restarts tasks exactly as often as their restart policy allows',
    longReason: 'rule-tested-in-ci',
    async run(fixture) {
      const fails = ['busybox', 'sh', '-c', 'exit 3']
      const twice = ['--restart-condition', 'on-failure', '--restart-max-attempts', '1']
      await createService(fixture, 'failing', [...twice, '--restart-delay', '100ms'], fails)
      await createService(fixture, 'never', ['--restart-condition', 'none'], fails)
      await createService(
        fixture,
        'ended',
        ['--restart-condition', 'on-failure'],
        ['busybox', 'true'],
      )
      await waitForPs(fixture, 'failing', /(Failed .*non-zero exit \(3\)[^]*){2}/)
      await waitForPs(fixture, 'never', /Failed .*non-zero exit \(3\)/)
      await waitForPs(fixture, 'ended', /Complete /)
      const [first] = fixture.machines
      const taskCount = async (name: string): Promise<number> =>
        (await lines(first.daemon, 'service', 'ps', '-q', name)).length
      assert.deepEqual(
        [await taskCount('failing'), await taskCount('never'), await taskCount('ended')],
        [2, 1, 1],
      )
      await removeServices(fixture, 'failing', 'never', 'ended')
    },
  },
  {
    name: 'a new update supersedes a running one, and a stuck one is rolled back at its deadline',
    longReason: 'rule-tested-in-ci',
    async run(fixture) {
      const [first, second] = fixture.machines
      await createService(fixture, 'app', ['--replicas', '3'])
      await waitForSpread(fixture, 'app', [1, 1, 1])
      await ok(first, 'service', 'update', '-d', '--env-add', 'V=2', '--update-delay', '20s', 'app')
      const last = ['--env-add', 'V=3', '--update-delay', '0s', '--update-parallelism', '0']
      await ok(second, 'service', 'update', ...last, 'app')
      const tasks = await fixture.withClient(second, (client) =>
        client.call('GET /tasks', { query: { filters: { service: ['app'] } } }),
      )
      const versions = tasks
        .filter(({ DesiredState }) => DesiredState === 'running')
        .map(({ Spec }) => JSON.stringify(Spec).match(/V=\d/)?.[0])
      assert.deepEqual(versions, ['V=3', 'V=3', 'V=3'])
      const nowhere = ['--update-failure-action', 'rollback', '--constraint-add', 'node.id==none']
      nowhere.push('--label-add', 'mesh.update.deadline=3s')
      const { code, stderr } = await first.daemon.meshctl('service', 'update', ...nowhere, 'app')
      assert.equal(code, 7, stderr)
      await waitForSpread(fixture, 'app', [1, 1, 1])
      await removeServices(fixture, 'app')
    },
  },
]
