// Releases of a Django shop with PostgreSQL, Redis, a worker, a scheduled job and uploads. Each request of the load places an order.
import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { after, before, describe, test, type TestContext } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { execInTask, waitForSingleTask } from '#test/e2e/engines/scenario-context.ts'
import { releasedHost, ReleasedSite, type SiteVisit } from '#test/e2e/stacks/released-site.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { buildShop, importBaseImages, migration } from './django-images.ts'
import { ordersTable, orderView, worker } from './django-orders.ts'
import {
  assertSettled,
  deployUntil,
  killLeader,
  patienceMs,
  place,
  readStack,
} from './interruptions.ts'

/** By tag, what a release appends to the sources, and the cause that its deploy must show. */
const releases = {
  v1: {},
  v2: {},
  v3: {},
  v4: {},
  v5: {},
  wrong: {},
  crashes: {
    additions: { 'shop/wsgi.py': 'import payments' },
    cause: /No module named 'payments'/,
  },
  'answers-500': { additions: { 'shop/urls.py': "table = 'missing'" }, cause: /got status 500/ },
  'fails-in-its-job': {
    additions: { 'shop/migrations/0003_drop.py': migration('drop table carts', '0002_orders') },
    cause: /table "carts" does not exist/,
  },
} satisfies Record<string, { additions?: Record<string, string>; cause?: RegExp }>

describe(
  'releases of a Django shop with a worker and uploads',
  { skip: enginesUnavailable() },
  () => {
    const scope = new AsyncDisposableStack()
    let fixture: EngineFixture
    let site: ReleasedSite

    const fileOf = (tag: string, jobVolumes = '[]'): string => `
x-backend: &backend
  restart: always
  deploy: { placement: { constraints: [node.hostname==n1] } }
x-app: &app
  image: shop:${tag}
  restart: always
  secrets: [password]
  volumes: ['uploads:/uploads']
  depends_on:
    migrate: { condition: service_completed_successfully }
    redis: { condition: service_started }
  deploy: &placed { placement: { constraints: [node.hostname==n2] } }
services:
  db:
    <<: *backend
    image: postgres
    environment: { POSTGRES_PASSWORD_FILE: /run/secrets/password }
    secrets: [password]
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1], interval: 3s, start_period: 1m }
  redis: { <<: *backend, image: redis }
  migrate:
    <<: *app
    command: python3 -m django migrate
    restart: 'no'
    volumes: ${jobVolumes}
    depends_on: { db: { condition: service_healthy } }
  worker: { <<: *app, command: python3 -m shop.worker }
  nightly:
    <<: *app
    command: python3 -m django check
    restart: 'no'
    volumes: []
    deploy: { <<: *placed, mode: replicated-job, labels: { mesh.job.schedule: '0 3 * * *' } }
  web:
    <<: *app
    deploy: { <<: *placed, labels: { mesh.route: '${releasedHost}:8000' } }
volumes: { data: {}, uploads: {} }
secrets:
  password: { file: ${join(fixture.dir, 'password')} }
`

    const linesFrom = async (service: string, ...argv: string[]): Promise<string[]> =>
      (await execInTask(await waitForSingleTask(fixture, service), ...argv)).split('\n')

    /** Checks that only `tags` have answered, that the last of them runs, and that each order has its file, its row and the worker's result. */
    async function assertWhole(
      t: TestContext,
      visits: readonly SiteVisit[],
      output: string,
      tags = ['v1'],
    ) {
      const longestMs = Math.max(...visits.map(({ durationMs }) => durationMs))
      t.diagnostic(`${visits.length} requests; the longest took ${Math.round(longestMs)} ms`)
      const image = `shop:${tags.at(-1)}`
      const failed = visits.filter(({ answer }) => !tags.includes(answer))
      assert.deepEqual(failed.slice(0, 3), [], `${output}\n${JSON.stringify(failed.slice(0, 3))}`)
      for (const service of ['released_web', 'released_worker']) {
        const { task } = await waitForSingleTask(fixture, service)
        assert.equal(task.Spec.ContainerSpec?.Image, image, `${service}: ${output}`)
      }
      const jobs = (await readStack(fixture)).services.filter(({ JobStatus }) => JobStatus)
      assert.deepEqual(
        jobs.map(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Image),
        [image, image],
      )

      const numbers = visits.map(({ path }) => path.replace('/orders/', ''))
      const files = await linesFrom('released_web', 'ls', '/uploads')
      assert.deepEqual(
        numbers.filter((number) => !files.includes(number)),
        [],
      )
      const psql = [
        'psql',
        'postgresql://postgres:secret@127.0.0.1',
        '-Atc',
        'select * from orders',
      ]
      await eventually(async () => {
        const rows = await linesFrom('released_db', ...psql)
        assert.deepEqual(
          numbers.filter((number) => !rows.includes(`${number}|order ${number}`)),
          [],
        )
      })
    }

    const countMigrations = async (): Promise<number | undefined> =>
      (await readStack(fixture)).services.find(({ Spec }) => Spec.Name === 'released_migrate')
        ?.JobStatus?.JobIteration.Index

    before(async () => {
      fixture = scope.use(
        await EngineFixture.ofEngines(['current', 'current', 'current'], { place }),
      )
      const [n1, n2] = fixture.machines
      await writeFile(join(fixture.dir, 'password'), 'secret')
      await importBaseImages(fixture, { postgres: [n1], django: [n2] })
      const changes = [
        'VOLUME /data',
        'WORKDIR /data',
        'CMD ["redis-server", "--protected-mode", "no"]',
      ]
      await importImage(fixture, 'redis', { programs: ['redis-server'], changes }, [n1])

      for (const [tag, release] of Object.entries(releases)) {
        const additions: Record<string, string> = 'additions' in release ? release.additions : {}
        const sources = {
          ...additions,
          'shop/urls.py': orderView(tag) + (additions['shop/urls.py'] ?? ''),
          'shop/worker.py': worker,
          'shop/migrations/0002_orders.py': migration(ordersTable, '0001_products'),
        }
        await buildShop(fixture, tag, sources, [n2])
      }
      site = await ReleasedSite.start(fixture, fileOf('v1'), 'v1')
      site.postPrefix = '/orders/'
      site.pauseMs = 200
    })
    after(() => scope.disposeAsync())

    const onUploads = "['uploads:/uploads']"

    for (const [tag, jobVolumes] of [
      ['answers-500', '[]'],
      ['fails-in-its-job', onUploads],
    ] as const) {
      test(`the release ${tag} goes back as a whole, and runs no earlier migration`, async (t) => {
        const runs = (await countMigrations()) ?? assert.fail()
        const { code, output, visits } = await site.release(fileOf(tag, jobVolumes))
        assert.equal(code, 7, output)
        assert.match(output, releases[tag].cause)
        await assertWhole(t, visits, output)
        assert.equal(await countMigrations(), runs + 1)
      })
    }

    /** Deploys a tag, kills `meshctl` and then the leader while the migration runs, and waits for the end. */
    const interrupt = (tag: string) =>
      site.during(async () => {
        await deployUntil(fixture, fileOf(tag, onUploads), 'job')
        await killLeader(fixture)
        await eventually(() => assertSettled(fixture), patienceMs, 200)
        return (await readStack(fixture)).release
      })

    test('a crashing release goes back if meshctl and the leader are killed', async (t) => {
      const { State, visits } = await interrupt('crashes')
      assert.equal(State, 'went back')
      await assertWhole(t, visits, '')
    })

    const run = (...args: string[]) => ok(fixture.machines[0], 'stack', ...args, 'released')

    test('after five good releases, a wrong one and a hot fix that crashes, the fifth and then the second return', async (t) => {
      const rollBack = (...flags: string[]) =>
        site.during(async () => ({ output: await run('rollback', '--yes', ...flags) }))

      const second = await interrupt('v2')
      assert.equal(second.State, 'succeeded')
      await assertWhole(t, second.visits, '', ['v1', 'v2'])

      let last = 'v2'
      for (const tag of ['v3', 'v4', 'v5', 'wrong', 'crashes']) {
        const { code, output, visits } = await site.release(fileOf(tag, onUploads))
        assert.equal(code, tag === 'crashes' ? 7 : 0, output)
        await assertWhole(t, visits, output, code === 0 ? [last, tag] : [last])
        if (code === 0) last = tag
      }

      const runs = await countMigrations()
      const toFifth = await rollBack()
      await assertWhole(t, toFifth.visits, toFifth.output, ['wrong', 'v5'])
      const toSecond = await rollBack('--to', String(second.Number))
      await assertWhole(t, toSecond.visits, toSecond.output, ['v5', 'v2'])
      assert.equal(await countMigrations(), runs)
      t.diagnostic(await run('history'))
    })
  },
)
