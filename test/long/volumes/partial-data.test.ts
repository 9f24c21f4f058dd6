// Volumes of which only a part is data, through moves and restores: the code in an image's `VOLUME`, and a
// folder that `mesh.backup.exclude` names.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { nameForPath } from '#model/anonymous-volumes.ts'
import { execInTask, waitForSingleTask } from '#test/e2e/engines/scenario-context.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { ok } from '#test/support/meshctl.ts'

describe('volumes of which only a part is data', { concurrency: false }, () => {
  const scope = new AsyncDisposableStack()
  let [fixture, n1] = [] as unknown as [EngineFixture, Machine]

  async function deploy(stack: string, app: object, labels = {}): Promise<void> {
    const common = { command: 'sleep 1d', stop_signal: 'SIGKILL' }
    const service = { ...common, ...app, deploy: { labels, update_config: { monitor: '200ms' } } }
    const path = join(fixture.dir, `${stack}.yaml`)
    writeFileSync(path, JSON.stringify({ services: { app: service } }))
    await ok(n1, 'stack', 'deploy', '--resolve-image=never', '-c', path, stack)
  }

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['system', 'system', 'system']))
    ;[n1] = fixture.machines
    await ok(n1, 'backup', 'target', 'add', 'local', 'node:n1', '--schedule=0 0 29 2 *')
  })
  after(() => scope.disposeAsync())

  test('an unwritten VOLUME follows its image after a move, and after a restore', async () => {
    for (const version of ['1', '2']) {
      const contents = { files: { '/code/version': version }, changes: ['VOLUME /code'] }
      await importImage(fixture, `code:${version}`, contents)
    }
    const volume = nameForPath('shop_app', '/code')
    const readVersion = async (): Promise<string> =>
      (
        await execInTask(await waitForSingleTask(fixture, 'shop_app'), 'cat', '/code/version')
      ).trim()

    await deploy('shop', { image: 'code:1' })
    await ok(n1, 'backup', 'run', 'shop')
    const { machine: home } = await waitForSingleTask(fixture, 'shop_app')
    const other = fixture.machines.find((it) => it !== home) ?? assert.fail()

    // No task runs between the move and the newer image.
    await ok(n1, 'service', 'stop', 'shop_app')
    await ok(n1, 'volume', 'move', volume, other.name)
    await deploy('shop', { image: 'code:2' })
    await ok(n1, 'service', 'start', 'shop_app')
    assert.equal(await readVersion(), '2')

    await ok(n1, 'volume', 'restore', '--yes', '--accept=backup:image', volume)
    assert.equal(await readVersion(), '2')
  })

  test('an excluded library is not uploaded, and a restore leaves it alone', async () => {
    const folder = join(fixture.dir, 'player')
    const rows = join(folder, 'rows')
    const index = join(folder, 'films/index')
    mkdirSync(join(folder, 'films'), { recursive: true })
    execFileSync('truncate', ['--size=11G', join(folder, 'films/film')])
    for (const path of [rows, index]) writeFileSync(path, 'first')
    const volumes = [`${folder}:/config`, `${folder}/films:/films`]
    await deploy('player', { image: 'busybox', volumes }, { 'mesh.backup.exclude': '/films' })

    assert.match(
      await ok(n1, 'backup', 'run', 'player'),
      /left out \S+films of[^]*player to local: \w+, 5B/,
    )
    for (const path of [rows, index]) writeFileSync(path, 'later')
    await ok(n1, 'volume', 'restore', '--yes', folder)
    assert.deepEqual([readFileSync(rows, 'utf8'), readFileSync(index, 'utf8')], ['first', 'later'])
  })
})
