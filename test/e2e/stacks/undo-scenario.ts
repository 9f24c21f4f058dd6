// A site that stores each request in its volume, and two releases that damage that data.
import assert from 'node:assert/strict'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import type { Scenario } from '../engines/scenario-context.ts'
import { releasedHost, ReleasedSite } from './released-site.ts'

/** The first page adds a row, and answers with the first row. */
const page = String.raw`#!/bin/sh\necho row >>/data/rows; echo Content-Type: text/plain; echo; head -n 1 /data/rows\n`

/** Returns the site's file. `deploy` is one more line of that section. */
export const rowSiteFile = (migration: string, deploy = ''): string => `
services:
  web:
    image: busybox
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin; printf '${page}' >/www/cgi-bin/index.cgi; chmod +x /www/cgi-bin/index.cgi
        [ -e /data/rows ] || echo good >/data/rows; ${migration}; exec httpd -f -h /www
    stop_signal: SIGKILL
    volumes: ['data:/data']
    deploy:
      labels: { mesh.route: '${releasedHost}:80' }
      update_config: { monitor: 200ms }
      ${deploy}
volumes: { data: {} }
`

/** A migration after which the site answers `damaged`. */
export const damage = 'echo damaged >/data/rows'

/** The scenario switches the edge on and off. */
export const releaseIsUndone: Scenario = {
  name: 'a release that damages its data and crashes is undone without a failed request or a lost write',
  only: 'docker',
  async run(fixture) {
    await using scope = new AsyncDisposableStack()
    const [n1] = fixture.machines
    scope.defer(() =>
      waitFor('the volume is removed', async () => {
        await ok(n1, 'volume', 'rm', '--force', 'released_data')
        return true
      }),
    )
    const site = scope.use(await ReleasedSite.start(fixture, rowSiteFile('true'), 'good'))
    const countRows = async () =>
      Number(await ok(n1, 'exec', 'released_web', 'grep', '-c', 'row', '/data/rows'))

    const before = await countRows()
    const crashed = await site.release(rowSiteFile(`${damage}; exit 1`))
    assert.deepEqual([crashed.code, crashed.answers], [7, ['good']], crashed.output)
    assert.match(crashed.err, /undone, data included.* set aside for seven days/)
    // The leader has asked the old task for the page too.
    const confirmed = await countRows()
    assert.equal(confirmed, before + crashed.visits.length + 1)

    // This release serves, so only a person may undo it.
    const served = await site.release(rowSiteFile(damage))
    assert.deepEqual([served.code, served.answers], [0, ['good', 'damaged']], served.output)
    assert.match(
      await ok(n1, 'stack', 'rollback', '--data', '--yes', 'released'),
      /return released_data to/,
    )
    assert.equal(await site.get('/'), 'good')
    assert.ok((await countRows()) > confirmed)
  },
}
