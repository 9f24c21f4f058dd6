// Restore points of a site that stores each request in a database: joint updates, backups and single services.
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import type { BackupReport } from '#model/responses/backups.ts'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { releasedHost, ReleasedSite } from '#test/e2e/stacks/released-site.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { waitFor } from '#test/support/eventually.ts'
import { readNewestRelease } from '#test/support/newest-release.ts'
import { ok } from '#test/support/meshctl.ts'
import { place } from './interruptions.ts'

const rows = '/var/lib/mysql/rows'
const damage = `echo damaged >${rows}`

/** With `DB`, the first page asks that host. Otherwise it adds a row, and answers with the first row. */
const page = `#!/bin/sh
echo Content-Type: text/plain; echo
[ -z "$DB" ] || exec wget -qO- "http://$DB/"
echo row >>${rows}; head -n 1 ${rows}
`

const serviceOf = (script: string, node: string, labels = {}) => ({
  image: 'rows:1',
  command: ['sh', '-c', `${script}; exec httpd -f -h /www`],
  stop_signal: 'SIGKILL',
  deploy: {
    labels,
    update_config: { monitor: '2s' },
    placement: { constraints: [`node.hostname==${node}`] },
  },
})

function fileOf({ web = 'true', db = 'true', webOptions = {} }, others: object = {}): string {
  const services = {
    db: {
      ...serviceOf(`[ -e ${rows} ] || echo good >${rows}; ${db}`, 'n3'),
      volumes: ['data:/var/lib/mysql'],
    },
    web: {
      ...serviceOf(web, 'n2', { 'mesh.route': `${releasedHost}:80` }),
      environment: { DB: 'db' },
      depends_on: ['db'],
      volumes: ['uploads:/uploads'],
      ...webOptions,
    },
  }
  return JSON.stringify({
    services: { ...services, ...others },
    volumes: { data: {}, uploads: {} },
  })
}

describe('restore points of a site with a database', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture
  let site: ReleasedSite

  const run = (...args: string[]): Promise<string> => ok(fixture.machines[0], ...args)
  const countRows = async (): Promise<number> =>
    Number(await run('exec', 'released_db', 'grep', '-c', 'row', rows))
  const waitForAnswer = (answer: string) =>
    waitFor(`the site answers ${answer}`, async () => (await site.get('/')) === answer)
  const waitForPhase = (phase: string) =>
    waitFor(`the restore point is in ${phase}`, async () => {
      const release = await readNewestRelease(fixture.machines[0].daemon.socketPath, 'released')
      return release.RestorePoint?.Phase === phase
    })

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['current', 'current', 'current'], { place }))
    await importImage(fixture, 'rows:1', {
      programs: [],
      files: { '/www/cgi-bin/index.cgi': page },
    })
    await importImage(fixture, 'rows:2', { programs: [], files: { '/www/index.html': 'second' } })
    site = await ReleasedSite.start(fixture, fileOf({}), 'good')
    // Each request starts two scripts.
    site.pauseMs = 500
  })
  after(() => scope.disposeAsync())

  test('if the site crashes, a database whose data has changed keeps its new version', async () => {
    const release = { db: `echo migrated >/var/lib/mysql/schema`, web: 'exit 1' }
    const before = await countRows()
    const { code, output, answers, visits } = await site.release(fileOf(release))
    assert.deepEqual([code, answers], [7, ['good']], output)
    assert.match(output, /released_db keeps its new version, because released_data has changed/)
    assert.ok((await countRows()) >= before + visits.length)

    await run('stack', 'rollback', '--data', '--yes', 'released')
    assert.equal(await run('exec', 'released_db', 'ls', '/var/lib/mysql'), 'rows')
    await waitForAnswer('good')
  })

  test('a good deploy of both fails no request, and its restore point becomes a backup', async () => {
    const api = new SwarmApi(fixture.machines[0].daemon.socketPath)
    await run('backup', 'target', 'add', 'local', 'node:n1')
    await run('backup', 'run', 'released')

    const release = { db: `echo migrated >>${rows}`, web: 'echo new' }
    const { code, output, answers } = await site.release(fileOf(release))
    assert.deepEqual([code, answers], [0, ['good']], output)
    const isStored = async () => {
      const text = await api.call('GET', '/mesh/backups?name=released_data')
      const [report] = JSON.parse(text) as BackupReport[]
      return report?.Backups.length === 2 && report.Running === undefined
    }
    await waitFor('the restore point is stored', isStored, 120_000)

    await run('volume', 'restore', '--yes', 'released_data')
    await waitForAnswer('good')
    // The database migrates at each start, so a backup from after the deploy would give two such rows.
    assert.equal(Number(await run('exec', 'released_db', 'grep', '-c', 'migrated', rows)), 1)
    await run('backup', 'target', 'rm', '--yes', 'local')
  })

  test('`service rollback --data` returns the image and the data of one service', async () => {
    const before = await countRows()
    await run('service', 'update', '--no-resolve-image', '--image', 'rows:2', 'released_db')
    await waitForAnswer('second')
    await run('exec', 'released_db', 'sh', '-c', damage)

    const output = await run('service', 'rollback', '--data', '--yes', 'released_db')
    assert.match(output, /return released_data to the restore point/)
    assert.equal(await countRows(), before)
    await waitForAnswer('good')
  })

  test('a release does not start if a home is too late with the restore point', async () => {
    const webOptions = { stop_signal: 'SIGWINCH', stop_grace_period: '3s' }
    assert.equal((await site.release(fileOf({ webOptions }))).code, 0)

    const release = site.release(fileOf({ web: 'echo damaged >/uploads/file' }))
    await waitForPhase('stopping')
    const { pid } = fixture.machines[2]?.daemon ?? assert.fail()
    process.kill(pid, 'SIGSTOP')
    await waitForPhase('aborted').finally(() => process.kill(pid, 'SIGCONT'))

    const { code, output } = await release
    assert.equal(code, 7, output)
    assert.match(output, /the new version has not started.*n3 was not ready/s)
    await waitForAnswer('good')
    assert.equal(await run('exec', 'released_web', 'ls', '/uploads'), '')

    const repeated = await site.release(fileOf({ web: 'echo new' }))
    assert.deepEqual([repeated.code, repeated.answers], [0, ['good']], repeated.output)
    assert.match(repeated.output, /the restore point is made/)
  })

  test('a write of another container during a broken release counts as a change', async () => {
    const release = site.release(
      fileOf({ web: 'until [ -e /uploads/file ]; do sleep 0.2; done; exit 1' }),
    )
    await waitForPhase('copying')
    await waitForPhase('ready')
    const engine = fixture.machines[1]?.engine ?? assert.fail()
    await engine.docker('run', '--rm', '-v', 'released_uploads:/u', 'rows:1', 'touch', '/u/file')

    const { code, output } = await release
    assert.equal(code, 1, output)
    assert.match(output, /not rolled back, because released_uploads has changed/)
    await run('stack', 'rollback', '--data', '--yes', 'released')
    await waitForAnswer('good')
  })

  test('beside a service that may be a tunnel, a broken release goes back', async () => {
    const tunnel = serviceOf('true', 'n2')
    assert.equal((await site.release(fileOf({ web: 'echo new' }, { tunnel }))).code, 0)
    const { code, output, answers } = await site.release(fileOf({ web: 'exit 1' }, { tunnel }))
    assert.deepEqual([code, answers], [7, ['good']], output)
  })
})
