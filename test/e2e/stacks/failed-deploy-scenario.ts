// A site that stores each request in its volume, a worker beside it, and releases that fail.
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
  worker:
    image: busybox
    command: [sleep, infinity]
    environment: { RELEASE: '${migration}' }
    stop_signal: SIGKILL
    volumes: ['data:/data']
    deploy:
      update_config: { monitor: 200ms }
      ${deploy}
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
export const failedDeployGoesBack: Scenario = {
  name: 'a failed deploy returns the site and its worker, and replaces data only when asked',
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

    const releaseOfWorker = () => ok(n1, 'exec', 'released_worker', 'sh', '-c', 'echo $RELEASE')

    // Owners and times are no change. The leader has asked the old task for the page too.
    const before = await countRows()
    const crashed = await site.release(rowSiteFile('chown -R 1 /data; touch /data/rows; exit 1'))
    assert.deepEqual([crashed.code, crashed.answers], [7, ['good']], crashed.output)
    assert.match(crashed.err, /also rolled back: released_worker/)
    assert.equal(await releaseOfWorker(), 'true')
    assert.equal(await countRows(), before + crashed.visits.length + 1)

    // A person answers while the visitors wait.
    const confirmed = await countRows()
    const damaging = rowSiteFile(`${damage}; exit 1`)
    const answered = await site.during(() =>
      site.deploy(damaging, [], { isTerminal: true, line: 'd' }),
    )
    assert.deepEqual([answered.code, answered.answers], [7, ['good']], answered.output)
    assert.equal(await countRows(), confirmed + answered.visits.length + 1)

    // Without a person, the data stays as the release has left it. A CI job that is repeated says the same.
    for (let attempt = 0; attempt < 2; attempt++) {
      const { code, output } = await site.deploy(damaging)
      const commands = output.match(/`meshctl [^`]*`/g)
      assert.deepEqual(
        [code, commands],
        [
          1,
          [
            '`meshctl stack rollback --to 4 released`',
            '`meshctl stack rollback --data --to 4 released`',
          ],
        ],
        output,
      )
    }
    assert.equal(await ok(n1, 'exec', 'released_worker', 'cat', '/data/rows'), 'damaged')

    await ok(n1, 'stack', 'rollback', '--data', '--yes', 'released')
    assert.deepEqual([await site.get('/'), await releaseOfWorker()], ['good', 'true'])
  },
}
