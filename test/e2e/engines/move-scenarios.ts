import assert from 'node:assert/strict'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { shapeLinks } from '#test/support/volumes/shaped-link.ts'
import {
  createService,
  execInTask,
  removeAndWait,
  waitForSingleTask,
  type Scenario,
} from './scenario-context.ts'

/** It logs its start, and its end after the stop signal. */
const writer = [
  'trap "echo end >>/data/log; exit" TERM',
  'echo start >>/data/log',
  'sleep 1000 & wait',
].join('; ')

/** Moves of volumes. The rules and the copy have tests of their own; these show the wiring. */
export const moveScenarios: readonly Scenario[] = [
  {
    name: 'a volume moves to another node with its task, and no task can mount the old copy',
    only: 'docker',
    async run(fixture) {
      const flags = ['--mount', 'source=moved,target=/data', '--stop-signal', 'SIGTERM']
      await createService(fixture, 'mover', flags, ['busybox', 'sh', '-c', writer])
      const before = await waitForSingleTask(fixture, 'mover')
      const prepare = 'until [ -e /data/log ]; do sleep 0.1; done; chown 70:71 /data'
      await execInTask(before, 'sh', '-c', prepare)
      const target = fixture.machines.find((machine) => machine !== before.machine)?.name ?? ''

      const output = await ok(fixture.machines[0], 'volume', 'move', 'moved', target)
      assert.match(output, new RegExp(`volume moved is now on ${target}$`))
      const after = await waitForSingleTask(fixture, 'mover')
      assert.equal(after.machine.name, target)
      await waitFor('the new task has found the last write of the old one', async () => {
        const found = await execInTask(after, 'sh', '-c', 'stat -c %u:%g /data; cat /data/log')
        assert.deepEqual(found.trim().split('\n'), ['70:71', 'start', 'end', 'start'])
        return true
      })
      await waitFor('the old home reports no data', async () => {
        const format = '{{range .Copies}}{{if eq .Folder "_data"}}{{.Node}}{{end}}{{end}}'
        return (
          (await ok(fixture.machines[0], 'volume', 'inspect', '-f', format, 'moved')) === target
        )
      })
      await removeAndWait(fixture, 'mover')
      await ok(fixture.machines[0], 'volume', 'rm', 'moved')
    },
  },
]

/** It takes a machine off the network, so it runs alone. */
export const moveOutageScenario: Scenario = {
  name: 'a move outlasts a silence of its home, and a queue of two seconds on its uplink',
  only: 'docker',
  longReason: 'real-timeout',
  async run(fixture) {
    const [observer, home] = fixture.machines
    const mount = ['--mount', 'source=slow,target=/data']
    await ok(observer, 'node', 'update', '--label-add', 'slow=yes', home.name)
    await createService(fixture, 'slow', [...mount, '--constraint', 'node.labels.slow==yes'])
    const fill = 'head -c 15000000 /dev/urandom | tee /data/file | sha256sum'
    const sum = await execInTask(await waitForSingleTask(fixture, 'slow'), 'sh', '-c', fill)
    await ok(observer, 'node', 'update', '--label-add', 'slow=yes', observer.name)

    using scope = new DisposableStack()
    scope.use(shapeLinks([home], '5mbit', '2s'))
    await ok(observer, 'volume', 'move', '--detach', 'slow', observer.name)
    const waitForState = (format: string, pattern: RegExp): Promise<void> =>
      waitFor(
        `the volume matches ${pattern}`,
        async () => pattern.test(await ok(observer, 'volume', 'inspect', '-f', format, 'slow')),
        120_000,
      )
    await waitForState('{{json .Transfer}}', /copying, [2-9]\d %/)
    {
      using _ = fixture.unplug(home)
      await waitForState('{{json .Transfer}}', /waiting for \S+, which is down/)
    }
    await waitForState('{{.State}} {{.Home}}', new RegExp(`in use ${observer.name}`))
    const after = await waitForSingleTask(fixture, 'slow')
    assert.equal(await execInTask(after, 'sh', '-c', 'sha256sum </data/file'), sum)
    await removeAndWait(fixture, 'slow')
    await ok(observer, 'volume', 'rm', 'slow')
    for (const { name } of [observer, home]) {
      await ok(observer, 'node', 'update', '--label-rm', 'slow', name)
    }
  },
}
