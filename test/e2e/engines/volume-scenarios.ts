import assert from 'node:assert/strict'
import { readFile, rename, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { waitFor } from '#test/support/eventually.ts'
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
  {
    name: 'a task waits for the disk that its volume links to, and a renamed service for its predecessor',
    longReason: 'rule-tested-in-ci',
    only: 'docker',
    async run(fixture) {
      const [first] = fixture.machines
      const flags = ['--mount', 'source=linked,target=/data', '--stop-signal', 'SIGTERM']
      await createService(fixture, 'former', flags, writer)
      const { engine } = (await waitForSingleTask(fixture, 'former')).machine
      const directory = engine?.volumeDir('linked') ?? assert.fail()
      await createService(fixture, 'renamed', flags, writer)
      await waitForPs(fixture, 'renamed', /former already writes to volume linked/)
      await waitFor('the home has seen the data', async () =>
        (await readFile(join(directory, 'meshd.json'), 'utf8')).includes('folder'),
      )

      const data = join(directory, '_data')
      const disk = join(fixture.dir, 'linked-disk')
      await rename(data, `${disk}.away`)
      await symlink(disk, data)
      await removeServices(fixture, 'former')
      await waitForPs(fixture, 'renamed', /volume linked is empty.*mount its disk/)
      await rename(`${disk}.away`, disk)
      const readLog = (): Promise<string> => readFile(join(disk, 'log'), 'utf8')
      await waitFor(
        'it starts on the data',
        async () => (await readLog()) === 'start\nend\nstart\n',
      )

      await removeServices(fixture, 'renamed')
      await ok(first, 'volume', 'rm', 'linked')
      await assert.rejects(engine?.docker('volume', 'inspect', 'linked') ?? assert.fail())
      assert.match(await readLog(), /^start/)
    },
  },
]
