// `mesh.http`: calls between services that pass the ingress.
import assert from 'node:assert/strict'
import { realpathSync } from 'node:fs'
import { join } from 'node:path'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  removeAndWait,
  timeoutMs,
  waitForSingleTask,
  type Scenario,
} from '../engines/scenario-context.ts'
import { mountHostPrograms } from './host-programs.ts'

const callFiles = {
  '/node': process.execPath,
  '/call.mts': join(import.meta.dirname, 'call-program.ts'),
  '/node_modules': realpathSync(join(import.meta.dirname, '../../../node_modules')),
}

/** The end of a `service create` that runs `call-program.ts`. It needs the flags of `mountHostPrograms`. */
export const callProgram: readonly string[] = [
  ...Object.entries(callFiles).map(
    ([dst, src]) => `--mount=type=bind,src=${src},dst=${dst},readonly`,
  ),
  'busybox',
  '/node',
  '/call.mts',
]

export const internalHttpScenarios: readonly Scenario[] = [
  {
    name: 'keep-alive calls survive an update and reach new tasks, and a forbidden caller never passes',
    async run(fixture) {
      const ctl = (line: string) => ok(fixture.machines[0], ...line.split(' '))
      const { flags } = await mountHostPrograms(fixture, {})
      const create = (name: string, own: string, command: readonly string[]) =>
        createService(fixture, name, ['--network=kept', ...flags, ...own.split(' ')], command)
      const linesOf = async (name: string) =>
        (await ctl(`service logs --raw ${name}`)).trim().split('\n')
      const waitForLines = (name: string, text: string, count: number) =>
        eventually(
          async () => {
            const lines = await linesOf(name)
            assert.ok(lines.filter((it) => it.includes(text)).length >= count, lines.join('\n'))
          },
          timeoutMs,
          500,
        )

      await ctl('network create kept')
      await create(
        'kept-api',
        '--label=mesh.http=80 --label=mesh.callers=kept-app --env=VERSION=v1 --update-order=start-first',
        [...callProgram, 'serve'],
      )
      await waitForSingleTask(fixture, 'kept-api')
      for (const name of ['kept-app', 'kept-foe']) {
        await create(name, '--constraint=node.hostname==n2', [
          ...callProgram,
          'call',
          'http://kept-api',
        ])
      }
      await waitForLines('kept-app', ' ok v1 ', 1)
      await waitForLines('kept-foe', 'ECONNREFUSED', 1)

      await ctl('service update --env-add=VERSION=v2 --replicas=2 kept-api')
      await waitForLines('kept-app', ' ok v2 ', 2)
      for (const line of await linesOf('kept-app')) assert.match(line, / ok v\d \w+ kept-app$/)
      for (const line of await linesOf('kept-foe')) assert.match(line, / failed /)

      await removeAndWait(fixture, 'kept-app', 'kept-foe', 'kept-api')
      await ctl('network rm kept')
    },
  },
]
