// As with every bundler, each version of this site names its script by its content, and has no other.
import assert from 'node:assert/strict'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { timeoutMs, type Scenario } from '../engines/scenario-context.ts'
import { releasedHost, ReleasedSite } from './released-site.ts'

const fileOf = (version: string, monitor: string): string => `
services:
  web:
    image: busybox
    command: [sh, -c, "cd /tmp; echo ${version} | tee index.html >${version}.js; exec httpd -f"]
    stop_signal: SIGKILL
    deploy:
      labels: { mesh.route: '${releasedHost}:80' }
      update_config: { monitor: ${monitor} }
`

/** The scenario switches the edge on and off. */
export const scriptsOfBothVersions: Scenario = {
  name: 'a page of the old version gets its script through every node, until the next change',
  only: 'docker',
  async run(fixture) {
    await using site = await ReleasedSite.start(fixture, fileOf('v1', '200ms'), 'v1')
    const expectEverywhere = (path: string, answer: string): Promise<void> =>
      eventually(async () => {
        for (const _ of fixture.machines) assert.equal(await site.get(path), answer)
      }, timeoutMs)

    await site.release(fileOf('v2', '1m'), '--detach')
    await eventually(async () => {
      const tasks = await ok(fixture.machines[0], 'service', 'ps', 'released_web')
      assert.match(tasks, /Shutdown +Running/)
    }, timeoutMs)
    await expectEverywhere('/', 'v2')
    await expectEverywhere('/v1.js', 'v1')
    assert.equal(await site.get('/v0.js'), 'status 404')

    await ok(
      fixture.machines[0],
      'service',
      'update',
      '--detach',
      '--label-add=a=b',
      'released_web',
    )
    await expectEverywhere('/v1.js', 'status 404')
  },
}
