// Each outcome of a release, with `meshctl` and the leader killed in it. `npm run test:long -- --soak interruptions`
// also kills the leader in every other step, and cuts the power of the data's home in every step.
import assert from 'node:assert/strict'
import { after, before, describe, test, type TestContext } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { describeVisits, releasedHost, ReleasedSite } from '#test/e2e/stacks/released-site.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  assertSettled,
  damageAndRollBack,
  damagingSteps,
  deployUntil,
  killLeader,
  patienceMs,
  place,
  readStack,
} from './interruptions.ts'

const isSoak = process.env['MESH_INTERRUPTIONS'] === 'all'

/** Stores the query of a request as a row, and answers with the first row. */
const page = `#!/bin/sh
[ -z "$QUERY_STRING" ] || echo "$QUERY_STRING" >>/data/rows
echo Content-Type: text/plain; echo; head -n 1 /data/rows
`

/** Copies the table and puts the copy in its place, as one does to change a column. */
const copyTable = 'cp /data/rows /data/new; sleep 3; mv /data/new /data/rows'

/** A site and a worker on one volume, and perhaps a job. `web` runs before the site starts. */
function fileOf(release: string, { web = 'true', job = '' } = {}): string {
  const serviceOf = (script: string, labels = {}) => ({
    image: 'rows',
    command: ['sh', '-c', script],
    environment: { RELEASE: release },
    stop_signal: 'SIGKILL',
    restart: 'always',
    volumes: ['data:/data'],
    ...(job && { depends_on: { migrate: { condition: 'service_completed_successfully' } } }),
    deploy: {
      labels,
      update_config: { monitor: '2s' },
      placement: { constraints: ['node.hostname==n2'] },
    },
  })

  const start = `[ -e /data/rows ] || echo good >/data/rows; ${web}; exec httpd -f -h /www`
  const services = {
    worker: serviceOf('exec sleep infinity'),
    web: serviceOf(start, { 'mesh.route': `${releasedHost}:80` }),
    ...(job && { migrate: { ...serviceOf(job), restart: 'no', depends_on: {} } }),
  }
  return JSON.stringify({ services, volumes: { data: {} } })
}

async function cutPowerOfHome(fixture: EngineFixture): Promise<void> {
  await fixture.cutPower(fixture.machines[1])
  await fixture.powerOn(fixture.machines[1])
}

describe('a deploy that is interrupted', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture
  let site: ReleasedSite

  const run = (...args: string[]): Promise<string> => ok(fixture.machines[0], ...args)

  /**
   * Runs an action under load. Checks that the site and the worker then run `release`, and that each
   * confirmed row is stored. Returns the distinct answers.
   */
  async function answersDuring(
    t: TestContext,
    release: string,
    action: () => Promise<string>,
  ): Promise<string[]> {
    const { note, visits, answers } = await site.during(async () => ({ note: await action() }))
    t.diagnostic(`${note}; ${describeVisits(visits, 'good')}`)
    await waitFor('the site answers', async () => (await site.get('/')) === 'good', patienceMs)

    for (const service of ['released_web', 'released_worker']) {
      assert.equal(
        await eventually(() => run('exec', service, 'sh', '-c', 'echo $RELEASE')),
        release,
        service,
      )
    }
    const rows = (await run('exec', 'released_web', 'cat', '/data/rows')).split('\n')
    const confirmed = visits.filter(({ answer }) => answer === 'good')
    assert.deepEqual(
      confirmed.filter(({ path }) => !rows.includes(path.replace('/?', ''))),
      [],
    )
    return answers
  }

  /** Kills `meshctl` and the leader at a step of a deploy, and runs no further command. */
  async function interrupt(file: string, step: Parameters<typeof deployUntil>[2]): Promise<string> {
    const reached = await deployUntil(fixture, file, step)
    await killLeader(fixture)
    await eventually(() => assertSettled(fixture), patienceMs, 200)
    return `killed in ${reached}; the restore point is ${(await readStack(fixture)).point?.Phase}`
  }

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['current', 'current', 'current'], { place }))
    await importImage(fixture, 'rows', { files: { '/www/cgi-bin/index.cgi': page } })
    site = await ReleasedSite.start(fixture, fileOf('good'), 'good')
    site.postPrefix = '/?'
    site.pauseMs = 250
  })
  after(() => scope.disposeAsync())

  test('a crash goes back by itself if meshctl and the leader are killed', async (t) => {
    const file = fileOf('bad', { web: 'sleep 1; exit 1' })
    assert.deepEqual(await answersDuring(t, 'good', () => interrupt(file, 'failing')), ['good'])
  })

  const damaging = fileOf('bad', { web: 'echo damaged >/data/rows; sleep 1; exit 1' })

  for (const step of isSoak ? damagingSteps : (['installing'] as const)) {
    test(`changed data returns if meshctl and the leader are killed in ${step}`, async (t) => {
      const answers = await answersDuring(t, 'good', () =>
        damageAndRollBack(fixture, damaging, { step, kill: killLeader }),
      )
      assert.deepEqual(answers, ['good'])
    })
  }

  for (const step of isSoak ? damagingSteps : []) {
    test(`changed data returns if meshctl and the home are killed in ${step}`, async (t) => {
      const answers = await answersDuring(t, 'good', () =>
        damageAndRollBack(fixture, damaging, { step, kill: cutPowerOfHome }),
      )
      assert.ok(!answers.includes('damaged'), 'the old version has run on the new data')
    })
  }

  // The job stays in the stack, so these come last.
  test('a site that stops for a job returns if that fails, and meshctl and the leader are killed', async (t) => {
    const file = fileOf('bad', { job: 'sleep 3; exit 1' })
    assert.deepEqual(await answersDuring(t, 'good', () => interrupt(file, 'job')), ['good'])
  })

  test('a site that stops for a job starts after it if meshctl and the leader are killed', async (t) => {
    const file = fileOf('next', { job: copyTable })
    assert.deepEqual(await answersDuring(t, 'next', () => interrupt(file, 'job')), ['good'])
  })
})
