// The short form of test/long/releases/gitea.test.ts, with busybox in the place of Gitea.
import assert from 'node:assert/strict'
import { waitFor } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  killTask,
  timeoutMs,
  waitForSingleTask,
  type Scenario,
} from '../engines/scenario-context.ts'
import { releasedHost, ReleasedSite } from './released-site.ts'

const service = 'released_web'
const tcpPort = 18_583

/** One replica with a volume, so it stops before it starts. It listens only after a while. */
const fileOf = (version: string): string => `
services:
  web:
    image: busybox
    command: [sh, -c, 'echo ${version} >/data/index.html; sleep 2; exec httpd -f -h /data']
    stop_signal: SIGKILL
    volumes: ['data:/data']
    ports: ['${tcpPort}:80']
    deploy:
      labels: { mesh.route: '${releasedHost}:80' }
      restart_policy: { delay: 100ms }
      update_config: { monitor: 200ms }
volumes: { data: {} }
`

/** The scenario switches the edge on and off. */
export const restartsWait: Scenario = {
  name: 'an update and a crash of a site with one replica and a volume fail no new request',
  only: 'docker',
  async run(fixture) {
    await using scope = new AsyncDisposableStack()
    const [n1] = fixture.machines
    scope.defer(() =>
      waitFor('the volume is removed', async () => {
        await ok(n1, 'volume', 'rm', 'released_data')
        return true
      }),
    )
    const site = scope.use(await ReleasedSite.start(fixture, fileOf('v1'), 'v1'))

    const update = await site.release(fileOf('v2'))
    assert.deepEqual([update.code, update.answers], [0, ['v1', 'v2']], update.output)
    assert.match(update.output, /released_web: \d+ requests waited for a task, for up to [\d.]+ s/)

    // The requests begin after the kill, so the dead task has received none of them.
    await killTask(await waitForSingleTask(fixture, service))
    const overTcp = fixture.machines.map(async (machine) =>
      getOver(await fixture.connect(machine, tcpPort), {}, timeoutMs),
    )
    const crash = await site.during(() => Promise.all(overTcp).then((replies) => ({ replies })))
    assert.deepEqual(crash.answers, ['v2'])
    assert.deepEqual(new Set(crash.replies.map(({ body }) => body)), new Set(['v2\n']))
  },
}
