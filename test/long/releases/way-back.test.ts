// What a failed deploy and a rollback do with guards, folders, an image's `VOLUME` and a slow database.
import assert from 'node:assert/strict'
import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { tasksOf, waitForSingleTask } from '#test/e2e/engines/scenario-context.ts'
import { releasedHost, ReleasedSite } from '#test/e2e/stacks/released-site.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { place } from './interruptions.ts'

const serve = 'exec httpd -f -h /www'

/** By version, the start script of the images `plain:VERSION` and `volume:VERSION`. The page is the version. */
const versions = { v1: serve, v2: serve, crash1: 'date >/www/cache; exit 1', crash2: 'exit 3' }

const route = { 'mesh.route': `${releasedHost}:80` }

const serviceOf = (image: string, keys: object = {}, labels: object = {}) => ({
  image,
  stop_signal: 'SIGKILL',
  restart: 'always',
  deploy: { labels, placement: { constraints: ['node.hostname==n1'] } },
  ...keys,
})

const fileOf = (services: object, volume = 'data'): string =>
  JSON.stringify({ services, volumes: { [volume]: {} } })

const withGate = (image: string, range: string): string =>
  fileOf({
    gate: serviceOf(
      'plain:v1',
      {},
      {
        'traefik.enable': 'true',
        'traefik.http.routers.gate.rule': 'Host(`gate.test`)',
        'traefik.http.services.gate.loadbalancer.server.port': '80',
        'traefik.http.middlewares.office.ipallowlist.sourcerange': range,
      },
    ),
    web: serviceOf(image, {}, { ...route, 'mesh.route.middlewares': 'office' }),
  })

const siteAlone = (image: string): string => fileOf({ web: serviceOf(image, {}, route) })

const withSlowDatabase = (image: string): string =>
  fileOf(
    {
      web: serviceOf(
        image,
        {
          command: ['sh', '-c', `timeout 3 wget -qO- http://db && ${serve}`],
          depends_on: { db: { condition: 'service_healthy' } },
        },
        route,
      ),
      // Only the start on the data of the restore point is slow.
      db: serviceOf('plain:v1', {
        command: ['sh', '-c', `[ ! -e /data/rows ] || sleep 32; echo row >>/data/rows; ${serve}`],
        volumes: ['slow:/data'],
        healthcheck: { test: 'wget -qO- http://127.0.0.1', interval: '2s', start_period: '2m' },
      }),
    },
    'slow',
  )

describe('the way back', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture

  const run = (...args: string[]): Promise<string> => ok(fixture.machines[0], ...args)

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['current', 'current', 'current'], { place }))
    for (const [version, start] of Object.entries(versions)) {
      const files = { '/start': start, '/www/index.html': version }
      for (const [name, volumes] of Object.entries({ plain: [], volume: ['VOLUME /www'] })) {
        const changes = ['CMD ["sh", "/start"]', ...volumes]
        await importImage(fixture, `${name}:${version}`, { files, changes }, [fixture.machines[0]])
      }
    }
  })
  after(() => scope.disposeAsync())

  test('a guard in another service stays if the site fails, and goes once it works', async () => {
    const accept = `--accept=guard:${releasedHost}:released`
    await using site = await ReleasedSite.start(
      fixture,
      withGate('plain:v1', '192.0.2.0/24'),
      'status 403',
    )

    const failed = await site.release(withGate('plain:crash1', '0.0.0.0/0'), accept)
    assert.deepEqual([failed.code, failed.answers], [7, ['status 403']], failed.output)

    const { code, output, answers } = await site.during(async () => {
      const result = await site.deploy(withGate('plain:v2', '0.0.0.0/0'), [accept])
      await waitFor('the site is open', async () => (await site.get('/')) === 'v2')
      return result
    })
    assert.deepEqual([code, answers], [0, ['status 403', 'v2']], output)
  })

  test('files that the host writes to a folder during a failed deploy stay there', async () => {
    const photos = join(fixture.dir, 'photos')
    await mkdir(photos)
    await writeFile(join(photos, 'before'), 'photo')
    const release = (script: string) =>
      fileOf({
        web: serviceOf(
          'plain:v1',
          { command: ['sh', '-c', script], volumes: [`${photos}:/photos`] },
          route,
        ),
      })
    await using site = await ReleasedSite.start(fixture, release(serve), 'v1')
    const { machine, containerId } = await waitForSingleTask(fixture, 'released_web')

    const deployed = site.deploy(release('until [ -e /photos/during ]; do sleep 0.2; done; exit 1'))
    await waitFor('the new version has started', async () =>
      (await fixture.containers(machine, 'released_web')).some((id) => id !== containerId),
    )
    await writeFile(join(photos, 'during'), 'photo')
    const { code, output } = await deployed
    assert.equal(code, 1, output)
    assert.match(output, /not rolled back, because .*photos.* has changed/)

    await run('stack', 'rollback', 'released')
    assert.deepEqual([await site.get('/'), await readdir(photos)], ['v1', ['before', 'during']])
  })

  test("a rollback takes its image's files in a VOLUME that was written to, with and without the data", async () => {
    await using site = await ReleasedSite.start(fixture, siteAlone('volume:v1'), 'v1')

    for (const flags of [[], ['--data']]) {
      const { code, output, answers } = await site.release(siteAlone('volume:v2'))
      assert.deepEqual([code, answers], [0, ['v1', 'v2']], output)
      await run('exec', 'released_web', 'touch', '/www/cache')

      await run('stack', 'rollback', ...flags, '--yes', 'released')
      assert.equal(await site.get('/'), 'v1', flags.join())
    }

    // The files of its image are no data that the release has changed.
    const untouched = await site.release(siteAlone('volume:crash2'))
    assert.deepEqual([untouched.code, untouched.answers], [7, ['v1']], untouched.output)

    const written = await site.deploy(siteAlone('volume:crash1'))
    assert.equal(written.code, 1, written.output)
    await run('stack', 'rollback', '--data', '--yes', 'released')
    assert.equal(await site.get('/'), 'v1')
  })

  test('a rollback with data starts the site only once its slow database is healthy', async () => {
    await using site = await ReleasedSite.start(fixture, withSlowDatabase('plain:v1'), 'v1')
    const { code, output } = await site.deploy(withSlowDatabase('plain:v2'))
    assert.equal(code, 0, output)

    await run('stack', 'rollback', '--data', '--yes', 'released')
    assert.equal(await site.get('/'), 'v1')
    const tasks = await tasksOf(fixture, 'released_web')
    assert.deepEqual(
      tasks.filter(({ Status }) => Status.State === 'failed'),
      [],
    )
  })
})
