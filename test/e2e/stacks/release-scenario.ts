// The short form of test/long/releases, with busybox in the place of a real application.
import assert from 'node:assert/strict'
import { idsOf, runningTasksOf, waitForStatus, type Scenario } from '../engines/scenario-context.ts'
import { releasedHost, ReleasedSite } from './released-site.ts'

/** The order and the failure action are the defaults. Only the monitor periods are shorter. */
const fileOf = (script: string): string => `
services:
  web:
    image: busybox
    command: [sh, -c, ${JSON.stringify(script)}]
    stop_signal: SIGKILL
    deploy:
      labels: { mesh.route: '${releasedHost}:80' }
      update_config: { monitor: 200ms }
      rollback_config: { monitor: 200ms }
`

const serving = (text: string): string =>
  fileOf(`echo ${text} >/tmp/index.html; exec httpd -f -h /tmp`)

const failing = fileOf(String.raw`cd /tmp; mkdir cgi-bin
printf '%s\n' '#!/bin/sh' 'printf "Status: 500 Error\r\n\r\n"' >cgi-bin/index.cgi
chmod +x cgi-bin/index.cgi; exec httpd -f`)

/** The scenario switches the edge on and off. */
export const brokenReleases: Scenario = {
  name: 'two broken releases in a row, and then a good release, fail no request',
  only: 'docker',
  async run(fixture) {
    await using site = await ReleasedSite.start(fixture, serving('v1'), 'v1')
    const runningIds = async () => idsOf(await runningTasksOf(fixture, 'released_web'))
    const working = await runningIds()

    await site.release(failing, '--detach')
    await waitForStatus(fixture, 'released_web', /^starting .* got status 500/)
    const stuck = await site.release(failing, '--timeout=1s')
    assert.deepEqual([stuck.code, stuck.answers], [6, ['v1']], stuck.output)
    assert.match(stuck.err, /got status 500.*health check/s)

    const crashed = await site.release(fileOf('echo no such module; exit 3'))
    assert.deepEqual([crashed.code, crashed.answers], [7, ['v1']], crashed.output)
    assert.match(crashed.err, /non-zero exit \(3\)/)
    assert.deepEqual(await runningIds(), working)

    const good = await site.release(serving('v2'))
    assert.deepEqual([good.code, good.answers], [0, ['v1', 'v2']], good.output)
  },
}
