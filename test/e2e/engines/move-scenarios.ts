import assert from 'node:assert/strict'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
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
