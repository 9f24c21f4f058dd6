import assert from 'node:assert/strict'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { Database } from '#test/support/volumes/database.ts'
import {
  createService,
  execInTask,
  removeAndWait,
  waitForPs,
  waitForSingleTask,
  type Scenario,
} from './scenario-context.ts'

/** Runs a script in the task of the service `saved`, and returns its output. */
const inTask = async (fixture: EngineFixture, script: string): Promise<string> =>
  (await execInTask(await waitForSingleTask(fixture, 'saved'), 'sh', '-c', script)).trim()

const content = 'cat /data/value; sha256sum -c /data/sum; stat -c %u:%g /data'

/** A database on n3, and what its backup holds. It lasts from `restoreScenario` until n3 has returned. */
let saved: { readonly database: Database; readonly content: string } | undefined

/** Changes the role of n3, and waits until that node itself acts on it. */
async function setRole({ machines }: EngineFixture, command: 'promote' | 'demote'): Promise<void> {
  const [first, , third] = machines
  await ok(first, 'node', command, 'n3')
  await waitFor(`n3 has followed the ${command} command`, async () => {
    const { code, stdout } = await third.daemon.meshctl('node', 'ls', '--format={{.ManagerStatus}}')
    return command === 'demote' ? code !== 0 : stdout.match(/Leader|Reachable/g)?.length === 3
  })
}

/**
 * Gives n3 two services with backups on n1, and restores both as the stack `kept`. n3 is a worker meanwhile,
 * and so uses the proxy. It runs before n3 is lost.
 */
export const restoreScenario: Scenario = {
  name: 'a restore replaces the data of a volume by that of its backup, for a whole stack',
  only: 'docker',
  async run(fixture) {
    const [first] = fixture.machines
    await ok(first, 'node', 'update', '--label-add', 'saved=yes', 'n3')
    const flags = ['--mount', 'source=saved,target=/data', '--constraint', 'node.labels.saved==yes']
    await createService(fixture, 'saved', flags)
    const fill = 'head -c 1000000 /dev/urandom >/data/blob; sha256sum /data/blob >/data/sum'
    await inTask(fixture, `${fill}; echo saved >/data/value; chown 70:71 /data`)
    for (const name of ['n1', 'n2']) await ok(first, 'node', 'update', '--availability=pause', name)
    const database = await Database.start(fixture, 'rows', 15_432)
    saved = { database, content: await database.addRows(first) }
    for (const name of ['n1', 'n2']) {
      await ok(first, 'node', 'update', '--availability=active', name)
    }
    for (const name of ['saved', database.name]) {
      await ok(
        first,
        'service',
        'update',
        '-d',
        '--label-add=com.docker.stack.namespace=kept',
        name,
      )
    }

    // A schedule that is far away leaves every backup to the test.
    await ok(first, 'backup', 'target', 'add', 'spare', 'node:n1', '--schedule', '0 0 29 2 *')
    await setRole(fixture, 'demote')
    await ok(first, 'backup', 'run', 'kept')

    await inTask(fixture, 'echo damaged >/data/value; rm /data/blob')
    assert.notEqual(await database.addRows(first), saved.content)
    const output = await ok(first, 'volume', 'restore', 'kept', '--yes')
    assert.match(output, /Restored stack kept: rows_data, saved/)
    assert.equal(await database.content(first), saved.content)
    assert.equal(await eventually(() => inTask(fixture, content)), 'saved\n/data/blob: OK\n70:71')

    await inTask(fixture, 'echo unsaved >/data/value')
    await setRole(fixture, 'promote')
    assert.notEqual(await database.addRows(first), saved.content)
  },
}

/** Runs after `restoreScenario`, while n3 is down. */
export const failoverScenario: Scenario = {
  name: "a lost node's volume returns from its backup",
  only: 'docker',
  async run(fixture) {
    const [first, second] = fixture.machines
    await ok(first, 'node', 'update', '--label-add', 'saved=yes', 'n2')
    await waitForPs(fixture, 'saved', /volume saved is on n3/)
    assert.deepEqual(await fixture.containers(second, 'saved', 'all'), [])

    await ok(first, 'volume', 'restore', 'saved', '--yes')
    await waitFor('the task runs on n2', async () => {
      return (await waitForSingleTask(fixture, 'saved')).machine === second
    })
    assert.equal(await inTask(fixture, content), 'saved\n/data/blob: OK\n70:71')
  },
}

/** Runs after `restoreScenario`, while n3 is down. */
export const databaseRestoreScenario: Scenario = {
  name: "a lost node's PostgreSQL returns with the rows of its backup",
  only: 'docker',
  async run(fixture) {
    const [first] = fixture.machines
    const { database, content: rows } = saved ?? assert.fail()
    const output = await ok(first, 'volume', 'restore', 'node/n3', '--yes')
    assert.match(output, /The backup of rows_data is .* old[^]*Restored rows_data on n[12]/)
    assert.equal(await database.content(first), rows)
    database.assertOneServer()
  },
}

/** Runs after `failoverScenario`, once n3 has returned. It removes what the two others have made. */
export async function assertOldHomeStaysIdle(fixture: EngineFixture): Promise<void> {
  const [first, second, third] = fixture.machines
  if (third.engine === null) return
  await waitFor('n3 reports its copy', async () => {
    const format = '{{range .Copies}}{{.ID}} {{.Kind}}{{.Unavailable}};{{end}}'
    const listed = await ok(first, 'volume', 'inspect', '-f', format, 'saved', 'rows_data')
    return listed.match(/n3 former;/g)?.length === 2
  })
  assert.equal((await waitForSingleTask(fixture, 'saved')).machine, second)
  assert.deepEqual(await fixture.containers(third, 'saved'), [])
  using database = saved?.database ?? assert.fail()
  assert.deepEqual(await fixture.containers(third, database.name), [])
  await removeAndWait(fixture, 'saved')
  await removeAndWait(fixture, database.name)
  await ok(first, 'backup', 'target', 'rm', '--yes', 'spare')
  // The copies of a former home go only by their own names.
  await ok(first, 'volume', 'rm', 'saved@n3', `${database.volume}@n3`, 'saved', database.volume)
}
