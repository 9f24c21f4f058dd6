// A real SQLite whose database is mounted as one file, on each kind of engine.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { chownSync, mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

/** As in a web application, one connection stays open. `write` returns once its row is committed. */
const files = {
  '/bin/serve': `#!/bin/sh
mkfifo /tmp/in /tmp/out
exec sqlite3 -cmd 'pragma journal_mode=wal; create table if not exists orders(n)' /var/app/app.db <>/tmp/in`,
  '/bin/write': `#!/bin/sh
printf 'insert into orders values(1);\\n.shell echo >/tmp/out\\n' >/tmp/in; cat /tmp/out`,
}

const setups = [
  { name: 'plain', node: 0, volumes: [] },
  // The image's folder is a volume, in which the journal outlives the container.
  { name: 'nested', node: 1, volumes: ['folder:/var/app'] },
  { name: 'containerd', node: 2, volumes: [] },
]

describe('a SQLite file', { concurrency: false }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture
  let n1: Machine

  before(async () => {
    const kinds = ['system', 'current', 'current-containerd'] as const
    fixture = scope.use(await EngineFixture.ofEngines(kinds, { diskMib: 1024 }))
    ;[n1] = fixture.machines
    await importImage(fixture, 'app:1', {
      programs: ['sqlite3'],
      files: { ...files, '/var/app/.keep': '' },
    })
    await ok(n1, 'backup', 'target', 'add', 'local', 'node:n1', '--schedule=0 0 29 2 *')
  })
  after(() => scope.disposeAsync())

  for (const { name, node, volumes } of setups) {
    test(`keeps its confirmed writes: ${name}`, async () => {
      const home = fixture.machines[node] ?? assert.fail()
      const engine = home.engine ?? assert.fail()
      const folder = join(home.disk?.path ?? assert.fail(), name)
      const path = join(folder, 'app.db')
      mkdirSync(folder)
      writeFileSync(path, '')
      chownSync(path, 65_534, 65_534)
      execFileSync('sync', ['--file-system', path])

      const service = `${name}_app`
      const deploy = (release: number): Promise<string> => {
        const app = {
          image: 'app:1',
          command: ['sh', '-c', 'chmod 777 /var/app; exec su -c serve nobody'],
          environment: { RELEASE: release },
          stop_signal: 'KILL',
          restart: 'always',
          volumes: [...volumes, `${path}:/var/app/app.db`],
          // Its source is gone after a power cut, which hides the container's files from `docker cp`.
          secrets: ['key'],
          deploy: {
            placement: { constraints: [`node.hostname==${home.name}`] },
            update_config: { monitor: '200ms' },
          },
        }
        const file = join(fixture.dir, `${name}.json`)
        const secrets = { key: { file: 'key' } }
        writeFileSync(join(fixture.dir, 'key'), 'key')
        writeFileSync(file, JSON.stringify({ services: { app }, volumes: { folder: {} }, secrets }))
        return ok(n1, 'stack', 'deploy', '--resolve-image=never', '-c', file, name)
      }

      let container = ''
      const inTask = (command: string) =>
        engine.docker('exec', '-u', 'nobody', container, 'sh', '-c', command)
      /** Waits for the next task, checks its rows, and adds one that is only in the journal. */
      const expectRows = async (count: number, after: string): Promise<void> => {
        const former = container
        await waitFor(`a task runs after ${after}`, async () => {
          container = (await fixture.containers(home, service))[0] ?? former
          return container !== former && (await inTask('ls /tmp')).includes('out')
        })
        await inTask('write')
        const query = `sqlite3 /var/app/app.db 'pragma integrity_check; select count(*) from orders'`
        assert.equal((await inTask(query)).trim(), `ok\n${count + 1}`, after)
        await inTask('test -s /var/app/app.db-wal')
      }

      await deploy(1)
      await expectRows(0, 'the first deploy')
      await engine.docker('kill', container)
      await expectRows(1, 'a crash')
      await deploy(2)
      await expectRows(2, 'an update')
      await ok(n1, 'stack', 'rollback', '--data', '--yes', name)
      await expectRows(2, 'a rollback with data')

      await ok(n1, 'backup', 'run', name)
      await inTask('write')
      await ok(n1, 'volume', 'restore', path, '--yes')
      await expectRows(3, 'a restore')

      await fixture.cutPower(home)
      await fixture.powerOn(home)
      await expectRows(4, 'a power cut')

      // The task's journal does not belong to a database that has taken the place of its file.
      const rows = 'create table orders(n); insert into orders values (1), (2), (3), (4)'
      execFileSync('sqlite3', [`${path}.new`, `pragma journal_mode=wal; ${rows}`])
      chownSync(`${path}.new`, 65_534, 65_534)
      renameSync(`${path}.new`, path)
      const { stderr } = await n1.daemon.meshctl('backup', 'run', name)
      assert.match(stderr, /app\.db was replaced on the node/)
      await deploy(3)
      await ok(n1, 'stack', 'rollback', '--data', '--yes', name)
      await expectRows(4, 'a rollback to the replaced file')

      await ok(n1, 'stack', 'rm', name)
      await waitFor(
        'the task is gone',
        async () => (await fixture.containers(home, service, 'all')).length === 0,
      )
      assert.equal(String(execFileSync('sqlite3', [path, 'select count(*) from orders'])), '5\n')
    })
  }
})
