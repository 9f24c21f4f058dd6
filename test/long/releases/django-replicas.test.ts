// Planned work on a Django shop with three replicas, uploads, PostgreSQL, Redis and a worker, on three
// machines and without a constraint. Each request of the load places an order, and no client retries.
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { after, before, describe, test, type TestContext } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { placedTasksOf } from '#test/e2e/engines/scenario-context.ts'
import { describeVisits, releasedHost, ReleasedSite } from '#test/e2e/stacks/released-site.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { ok } from '#test/support/meshctl.ts'
import { buildShop, importBaseImages, migration } from './django-images.ts'
import { ordersTable, orderView, worker } from './django-orders.ts'
import { place } from './interruptions.ts'

const replicas = 3

const uploadView = `
import os
def uploads(request):
    return HttpResponse(' '.join(os.listdir('/uploads')))
urlpatterns.append(path('uploads', uploads))
`

describe('a Django shop with three replicas', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  /** The numbers of the orders that the shop has confirmed. */
  const confirmed: string[] = []
  let fixture: EngineFixture
  let site: ReleasedSite

  const fileOf = (databaseVersion: number, webVersion = 1): string => `
x-app: &app
  image: shop:v1
  restart: always
  secrets: [password]
  volumes: ['uploads:/uploads']
  depends_on:
    migrate: { condition: service_completed_successfully }
    db: { condition: service_healthy }
    redis: { condition: service_started }
services:
  db:
    image: postgres
    environment: { POSTGRES_PASSWORD_FILE: /run/secrets/password, VERSION: ${databaseVersion} }
    secrets: [password]
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1], interval: 3s, start_period: 1m }
  redis: { image: redis, volumes: ['queue:/data'] }
  migrate:
    <<: *app
    command: python3 -m django migrate
    restart: 'no'
    volumes: []
    depends_on: { db: { condition: service_healthy } }
  worker: { <<: *app, command: python3 -m shop.worker }
  web:
    <<: *app
    environment: { VERSION: ${webVersion} }
    deploy: { replicas: ${replicas}, labels: { mesh.route: '${releasedHost}:8000' } }
volumes: { data: {}, queue: {}, uploads: {} }
secrets:
  password: { file: ${join(fixture.dir, 'password')} }
`

  /** Returns the only node on which the services with data run. */
  async function homeOfStack(): Promise<string> {
    const services = ['db', 'redis', 'web'].map((it) => placedTasksOf(fixture, `released_${it}`))
    const nodes = (await Promise.all(services)).flat().map(({ machine }) => machine.name)
    const [home = '', ...others] = new Set(nodes)
    assert.deepEqual([nodes.length, others], [replicas + 2, []])
    return home
  }

  async function assertUploadsEverywhere(): Promise<void> {
    for (let visit = 0; visit < replicas * fixture.machines.length; visit++) {
      const found = new Set((await site.get('/uploads')).split(' '))
      assert.deepEqual([...new Set(confirmed).difference(found)], [])
    }
  }

  /** Runs an action under load. Only so many requests may fail, each in the application. */
  async function assertServedDuring(
    t: TestContext,
    maxFailed: number,
    action: () => Promise<unknown>,
  ) {
    const { visits } = await site.during(async () => ({ result: await action() }))
    t.diagnostic(describeVisits(visits, 'v1'))
    const { served = [], failed = [] } = Object.groupBy(visits, ({ answer }) =>
      answer === 'v1' ? 'served' : 'failed',
    )
    const isTolerated =
      failed.length <= maxFailed && failed.every((it) => it.answer === 'status 500')
    assert.ok(isTolerated, JSON.stringify(failed.slice(0, 5)))
    confirmed.push(...served.map(({ path }) => path.replace('/orders/', '')))
    await assertUploadsEverywhere()
  }

  async function deploy(file: string): Promise<void> {
    const { code, output } = await site.deploy(file)
    assert.equal(code, 0, output)
  }

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['current', 'current', 'current'], { place }))
    await writeFile(join(fixture.dir, 'password'), 'secret')
    await importBaseImages(fixture)
    const changes = ['WORKDIR /data', 'CMD ["redis-server", "--protected-mode", "no"]']
    await importImage(fixture, 'redis', { programs: ['redis-server'], changes })
    await buildShop(fixture, 'v1', {
      // Django's default: a connection for each request.
      'shop/settings.py': "DATABASES['default']['CONN_MAX_AGE'] = 0\n",
      'shop/urls.py': orderView('v1') + uploadView,
      'shop/worker.py': worker,
      'shop/migrations/0002_orders.py': migration(ordersTable, '0001_products'),
    })
    site = await ReleasedSite.start(fixture, fileOf(1), 'v1')
    site.postPrefix = '/orders/'
    site.pauseMs = 200
  })
  after(() => scope.disposeAsync())

  // Each replica serves one request at a time, which may have its connection open at the stop.
  test('takes orders through an update of PostgreSQL', (t) =>
    assertServedDuring(t, replicas, () => deploy(fileOf(2))))

  test('takes orders through an update of its replicas', (t) =>
    assertServedDuring(t, 0, () => deploy(fileOf(2, 2))))

  test('takes orders through a drain, which moves the whole stack to one node', async (t) => {
    const [n1] = fixture.machines
    const home = await homeOfStack()
    await assertServedDuring(t, 0, () => ok(n1, 'node', 'update', '--availability=drain', home))
    assert.notEqual(await homeOfStack(), home)
    await ok(n1, 'node', 'update', '--availability=active', home)
  })

  test('has every upload again after a restore', async () => {
    const [n1] = fixture.machines
    await ok(n1, 'backup', 'target', 'add', 'spare', 'node:n1', '--schedule', '0 0 29 2 *')
    await ok(n1, 'backup', 'run', 'released')
    await ok(n1, 'exec', 'released_web', 'sh', '-c', 'rm /uploads/*')
    assert.equal(await site.get('/uploads'), '')

    await ok(n1, 'volume', 'restore', 'released', '--yes')
    await assertUploadsEverywhere()
  })
})
