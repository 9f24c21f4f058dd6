// `meshctl doctor` and `doctor --bundle` on real engines. test/long/doctor breaks every check in turn.
import assert from 'node:assert/strict'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { expectFindings, findLeaks, saveBundle } from '#test/support/doctor.ts'
import { createService, waitForSpread, type Scenario } from '../engines/scenario-context.ts'
import { createOverlay, onHost, removeAll } from './echo-service.ts'

/** Adds nftables rules to a machine until the result is disposed. */
export async function addFirewall(
  machine: Machine,
  hook: 'input' | 'output' | 'forward',
  ...rules: string[]
): Promise<AsyncDisposable> {
  const chain = `chain c { type filter hook ${hook} priority -20; ${rules.join('; ')}; }`
  await onHost(machine, `echo 'table inet fault { ${chain}; }' | nft -f -`)
  return {
    [Symbol.asyncDispose]: async () => {
      await onHost(machine, 'nft delete table inet fault')
    },
  }
}

/** Starts the service `checked` with a task on each machine, a network and the port 18400. */
export async function startChecked(fixture: EngineFixture): Promise<void> {
  await createOverlay(fixture, 'checked')
  const flags = ['--mode', 'global', '--network', 'checked', '-p', '18400:80', '-e', 'A=MARKER']
  await createService(fixture, 'checked', flags, fixture.web)
  await waitForSpread(fixture, 'checked', [1, 1, 1])
}

export const doctorScenarios: readonly Scenario[] = [
  {
    name: 'the doctor finds a blocked port and broken DNS, and the bundle has every node',
    async run(fixture) {
      const [{ daemon }, second, third] = fixture.machines
      await startChecked(fixture)
      {
        await using faults = new AsyncDisposableStack()
        faults.use(await addFirewall(second, 'input', 'tcp dport 4789 tcp flags syn drop'))
        faults.use(await addFirewall(third, 'input', 'udp dport 7953 drop'))
        await expectFindings(daemon, [
          /^cluster-ports error: 4789\/tcp is blocked from n1 and n3 to n2 /,
          /^networks error: n3: containers cannot resolve service names on .*\bchecked\b/,
        ])
      }
      const { Checks } = await expectFindings(daemon, [])
      const passed = Checks.filter(({ Status }) => Status === 'ok').map(({ Name }) => Name)
      for (const name of [
        'nodes',
        'engine',
        'kernel',
        'cluster-ports',
        'raft',
        'published-ports',
      ]) {
        assert.ok(passed.includes(name), JSON.stringify(Checks))
      }
      for (const name of ['images', 'backups', 'notifications']) assert.ok(!passed.includes(name))
      assert.match(
        Checks.find(({ Name }) => Name === 'confinement')?.Summary ?? '',
        /^the ingress has its own user, 3 capabilities, no_new_privs, seccomp.*; rsync, restic and rclone have no_new_privs, seccomp/,
      )
      const { files } = await saveBundle(daemon)
      for (const { name } of fixture.machines) {
        assert.match(files.get(`nodes/${name}/daemon.log`) ?? '', /task state changed/)
        assert.match(files.get(`nodes/${name}/ingress.log`) ?? '', /ingress is up/)
        assert.match(files.get(`nodes/${name}/routes.json`) ?? '', /"serviceName":"checked"/)
      }
      assert.deepEqual(findLeaks(files, ['MARKER', 'SWMTKN', 'PRIVATE KEY']), [])
      await removeAll(fixture, ['checked'], ['checked'])
    },
  },
]
