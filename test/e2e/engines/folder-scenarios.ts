import assert from 'node:assert/strict'
import { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  execInTask,
  idle,
  removeAndWait,
  waitForPs,
  waitForSingleTask,
  type Scenario,
} from './scenario-context.ts'

/**
 * It runs alone, because a backup target pauses the tasks of all volumes. The rules are tested in
 * `test/src/manager/homes`, and `test/long/volumes` has a database in a folder.
 */
export const folderScenario: Scenario = {
  name: "a folder has one writer, keeps its task, and returns from the service's backup",
  only: 'docker',
  async run(fixture) {
    const [first, , home] = fixture.machines
    const engine = home.engine ?? assert.fail()
    const parent = join(fixture.dir, 'folders')
    const folder = join(parent, 'shop')
    mkdirSync(folder, { recursive: true })
    const update = (...flags: string[]) => ok(first, 'service', 'update', '-d', ...flags, 'shop')

    // Of three other containers, one mounts only the parent, and one is accepted.
    const others = { samba: parent, helper: folder, former: folder }
    for (const [name, path] of Object.entries(others)) {
      await engine.docker('run', '-d', `--name=${name}`, '--network=none', `-v=${path}:/d`, ...idle)
    }
    await createService(fixture, 'shop', [
      `--mount=type=bind,src=${folder},dst=/data`,
      '--mount=dst=/scratch',
      '--constraint=node.hostname==n3',
      '--accept=writer:helper',
    ])
    await waitForPs(fixture, 'shop', /container former writes to .*--accept writer:former/)
    await engine.docker('rm', '-f', 'former')
    const task = await waitForSingleTask(fixture, 'shop')
    await engine.docker('rm', '-f', 'helper')
    await execInTask(task, 'sh', '-c', 'echo order >/data/orders')
    assert.match(await ok(first, 'volume', 'ls'), new RegExp(`${folder} +n3 `))

    // A schedule that is far away leaves the backup to the test.
    await ok(first, 'backup', 'target', 'add', 'near', 'node:n2', '--schedule=0 0 29 2 *')
    const { code, stdout, stderr } = await first.daemon.meshctl('backup', 'run', 'shop')
    assert.match(stdout, new RegExp(`backed up ${folder} `))
    assert.match(`${stderr}exit ${code}`, /no backup holds \/scratch of shop[^]*exit 1$/)

    await execInTask(task, 'sh', '-c', 'echo damaged >/data/orders; touch /data/later')
    await ok(first, 'volume', 'restore', '--yes', folder)
    assert.deepEqual(readdirSync(folder), ['orders'])
    assert.equal(readFileSync(join(folder, 'orders'), 'utf8'), 'order\n')
    await waitFor('the replaced files are listed', async () =>
      (await ok(first, 'volume', 'inspect', folder)).includes('"Kind": "set-aside"'),
    )

    await update('--constraint-rm=node.hostname==n3', '--constraint-add=node.hostname!=n3')
    await waitForPs(fixture, 'shop', new RegExp(`volume ${folder} is on n3`))

    await engine.docker('rm', '-f', 'samba')
    await removeAndWait(fixture, 'shop')
    await ok(first, 'backup', 'target', 'rm', '--yes', 'near')
    await ok(first, 'volume', 'rm', folder)
    assert.deepEqual(readdirSync(folder), ['orders'])
    rmSync(parent, { recursive: true })
  },
}
