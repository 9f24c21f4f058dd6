import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { connect, createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { nameForPath } from '#model/anonymous-volumes.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { ok, succeeded } from '#test/support/meshctl.ts'
import { execInTask, waitForSingleTask, type Scenario } from '../engines/scenario-context.ts'

const fileWith = (version: number, labels: object): string => `
services:
  app:
    image: project-mounts:${version}
    command: /start.sh
    user: nobody
    stop_signal: SIGKILL
    volumes: [./start.sh:/start.sh, ./site:/site:ro, ./site/uploads:/site/uploads, /modules]
    deploy:
      labels: ${JSON.stringify(labels)}
      update_config: { monitor: 200ms }
`

const volumes = [
  nameForPath('laptop', './site/uploads'),
  ...['/modules', '/var/db'].map((path) => nameForPath('laptop_app', path)),
]

/** Each deploy comes from a folder of its own, which no task may mount. */
export const projectMounts: Scenario = {
  name: "a deploy from elsewhere ships its files, and keeps its data and its image's VOLUME",
  only: 'docker',
  async run(fixture) {
    const [n1] = fixture.machines
    const { socketPath } = n1.daemon
    await using proxy = createServer((socket) => socket.pipe(connect(socketPath)).pipe(socket))
    await once(proxy.listen(0, '127.0.0.1'), 'listening')
    const env = { MESH_HOST: `tcp://127.0.0.1:${(proxy.address() as AddressInfo).port}` }

    const deploy = async (version: number, labels = {}) => {
      const contents = {
        files: { '/modules/code': `code${version} ` },
        changes: ['VOLUME /var/db'],
      }
      await importImage(fixture, `project-mounts:${version}`, contents)
      const folder = join(fixture.dir, `checkout-${version}`)
      mkdirSync(join(folder, 'site'), { recursive: true })
      writeFileSync(join(folder, 'site/page'), `page${version} `)
      const script = `#!/bin/sh\nprintf ${version} >>/site/uploads/starts\nexec sleep 900\n`
      writeFileSync(join(folder, 'start.sh'), script, { mode: 0o755 })
      writeFileSync(join(folder, 'compose.yaml'), fileWith(version, labels))
      const args = ['stack', 'deploy', '--resolve-image=never', '-c', join(folder, 'compose.yaml')]
      return meshctl(socketPath, [...args, 'laptop'], { env, speedup: 1 })
    }
    const asRoot = async (script: string): Promise<string> => {
      const { machine, containerId } = await waitForSingleTask(fixture, 'laptop_app')
      assert.ok(machine.engine)
      return machine.engine.docker('exec', '--user=0', containerId, 'sh', '-c', script)
    }

    let home: Machine
    try {
      await succeeded(deploy(1))
      home = (await waitForSingleTask(fixture, 'laptop_app')).machine
      await asRoot('printf "order " >/var/db/orders')

      // No task has written to /modules, so it follows the image.
      await succeeded(deploy(2))
      const task = await waitForSingleTask(fixture, 'laptop_app')
      const files = ['/modules/code', '/site/page', '/var/db/orders', '/site/uploads/starts']
      assert.equal((await execInTask(task, 'cat', ...files)).trim(), 'code2 page2 order 12')

      await asRoot('echo plugin >/modules/own')
      const { code, err } = await deploy(3)
      assert.notEqual(code, 0)
      assert.match(err, /other files in \/modules[^]*mesh\.volume\.cache/)
      assert.equal((await execInTask(task, 'cat', '/modules/own')).trim(), 'plugin')

      await succeeded(deploy(3, { 'mesh.volume.cache': '/modules' }))
      assert.equal((await asRoot('cat /modules/* /var/db/orders')).trim(), 'code3 order')
    } finally {
      await ok(n1, 'stack', 'rm', 'laptop')
    }

    // No prune could take the project's folder, because the engine cannot remove its volume.
    const { engine } = home
    assert.ok(engine)
    await eventually(() =>
      assert.rejects(engine.docker('volume', 'rm', volumes[0] ?? ''), /outside/),
    )
    await ok(n1, 'volume', 'rm', ...volumes)
  },
}
