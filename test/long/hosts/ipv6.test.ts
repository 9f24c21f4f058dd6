import assert from 'node:assert/strict'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import {
  createService,
  execInTask,
  placedTasksOf,
  waitForSpread,
} from '#test/e2e/engines/scenario-context.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

const skip = enginesUnavailable()

test('an overlay network with sites works between machines with only IPv6', { skip }, async () => {
  await using fixture = await EngineFixture.ofEngines(['system', 'system', 'system'], {
    flags: ['--listen-addr', '0.0.0.0'],
    place: (lan, number) => ({
      role: number === 1 ? 'manager' : 'worker',
      address: `[${lan.useOnlyIpv6(number)}]`,
    }),
  })
  const [n1, n2] = fixture.machines
  await ok(n1, 'network', 'create', '-d', 'overlay', 'net')
  const flags = ['--mode', 'global', '--network', 'net', '--hostname', '{{.Node.Hostname}}']
  await createService(fixture, 'web', flags, fixture.web)
  await waitForSpread(fixture, 'web', [1, 1, 1])
  const caller = (await placedTasksOf(fixture, 'web')).find(({ machine }) => machine === n2)
  const waitForResponders = (expected: readonly string[]): Promise<void> =>
    eventually(async () => {
      const script = 'for _ in 1 2 3 4 5 6; do wget -qO- http://web; done | sort -u'
      assert.deepEqual(
        (await execInTask(caller ?? assert.fail(), 'sh', '-c', script)).split('\n'),
        expected,
      )
    })
  await waitForResponders(['n1', 'n2', 'n3'])
  const { stdout } = await n1.daemon.meshctl('doctor', '--verbose')
  for (const check of ['nodes', 'cluster-ports', 'networks']) {
    assert.match(stdout, new RegExp(`^${check} +ok `, 'm'))
  }

  await ok(n1, 'service', 'update', '-d', '--label-add', 'mesh.prefer=node.labels.site', 'web')
  for (const name of ['n3', 'n2']) await ok(n1, 'node', 'update', '--label-add', 'site=home', name)
  await waitForResponders(['n2', 'n3'])
})
