import assert from 'node:assert/strict'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  removeServices,
  type Scenario,
  waitForPs,
  waitForSingleTask,
} from './scenario-context.ts'

const mount = ['--mount', 'type=volume,source=ledger,target=/data']

/** Logs its start and its end, and takes a second to stop. */
const writer = [
  ...['busybox', 'sh', '-c'],
  'echo start >>/data/log; trap "sleep 1; echo end >>/data/log; exit" TERM; sleep 1000 & wait',
]

/** Homes of volumes. The rules are tested in `test/src/manager/homes` and in the simulation. */
export const volumeScenarios: readonly Scenario[] = [
  {
    name: 'a task starts on its own data, after the earlier writer, or says why it waits',
    only: 'docker',
    async run(fixture) {
      const [first, , home] = fixture.machines
      const engine = home.engine ?? assert.fail()
      const inVolume = (script: string): Promise<string> =>
        engine.docker(
          'run',
          '--rm',
          '--network=none',
          '-v',
          'ledger:/d',
          'busybox',
          'sh',
          '-c',
          script,
        )
      const deploy = (...flags: string[]): Promise<string> =>
        createService(fixture, 'ledger', [...mount, '--stop-signal', 'SIGTERM', ...flags], writer)
      await inVolume('echo seed >/d/log')
      await deploy()
      assert.equal((await waitForSingleTask(fixture, 'ledger')).machine, home)

      await removeServices(fixture, 'ledger')
      await deploy('--constraint', `node.hostname!=${home.name}`)
      await waitForPs(fixture, 'ledger', /volume ledger is on n3: constraint .*volume move ledger/)
      const unconstrain = ['--constraint-rm', `node.hostname!=${home.name}`]
      await ok(first, 'service', 'update', '-d', ...unconstrain, 'ledger')
      assert.equal((await waitForSingleTask(fixture, 'ledger')).machine, home)
      const awaitLines = 'until [ $(wc -l </d/log) -ge 4 ]; do sleep 0.1; done; xargs </d/log'
      assert.equal((await inVolume(awaitLines)).trim(), 'seed start end start')

      await removeServices(fixture, 'ledger')
      await ok(first, 'volume', 'rm', 'ledger')
    },
  },
]
