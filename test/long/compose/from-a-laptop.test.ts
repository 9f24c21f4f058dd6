// Self-hosted projects go from a laptop to a manager and a worker, outlast the worker, and return to Compose.
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, rmSync } from 'node:fs'
import { connect, createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { nameForPath } from '#model/anonymous-volumes.ts'
import { projectFilePrefix } from '#model/project-data.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster, runProgram, type Daemon } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { packImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { lines, ok, outputOf, succeeded } from '#test/support/meshctl.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'
import { images, sitePorts, writeProjects } from './self-hosted-projects.ts'
import { sidesUnavailable } from './sides.ts'

const net = '198.18.94'
const timeoutMs = 120_000
const stacks = ['files', 'chat', 'inventory'] as const

const on = ({ host: { prefix }, socket }: LanEngine) => ({ prefix, dockerSocket: socket })

describe('projects from a laptop', { concurrency: false, skip: sidesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let [manager, worker] = [] as unknown as [Daemon, Daemon]
  let engines = [] as unknown as [LanEngine, LanEngine]
  let visitor: LanHost
  let laptop = ''
  let host = ''

  function deploy(stack: string) {
    const names = stack === 'gallery' ? ['compose.yaml'] : ['compose.yaml', '../on-manager.yaml']
    const files = names.flatMap((name) => ['-c', join(laptop, stack, name)])
    const args = ['stack', 'deploy', '--resolve-image=never', ...files, stack]
    return succeeded(meshctl(manager.socketPath, args, { env: { MESH_HOST: host }, speedup: 1 }))
  }

  const get = (port: number, path: string): Promise<string> =>
    eventually(() => {
      const curl = ['curl', '-fsS', '--noproxy', '*', `http://${net}.1:${port}${path}`]
      return outputOf(runProgram('env', [...visitor.prefix, ...curl]))
    }, timeoutMs)

  /** Asserts that a site has every earlier visit, in its database and in its file. */
  const counts = { files: 0, chat: 0, inventory: 0 }
  async function visit(stack: (typeof stacks)[number]): Promise<void> {
    const count = ++counts[stack]
    assert.equal(await get(sitePorts[stack], '/cgi-bin/visit'), `${count} ${count}`, stack)
  }

  async function homesOf(stack: string): Promise<string[]> {
    const rows = await lines(manager, 'volume', 'ls', '--format', '{{.Home}} {{.Services}}')
    const own = rows.filter((row) => row.includes(` ${stack}_`))
    return [...new Set(own.map((row) => row.replace(/ .*/, '')))]
  }

  before(async () => {
    const lan = scope.use(new Lan('laptop', [[`${net}.1`], [`${net}.2`], [`${net}.3`]]))
    visitor = lan.hosts[2] as LanHost
    const cluster = new DaemonCluster(net, { runtime: 'docker' })
    engines = (['system', 'current'] as const).map((kind, at) => {
      const flags = [`--bip=198.18.${95 + at}.1/24`, '--ip-forward=true']
      const name = `n${at + 1}`
      const dir = join(cluster.dir, `engine-${name}`)
      return new LanEngine({ name, host: lan.hosts[at] as LanHost, dir, flags, kind })
    }) as typeof engines
    scope.use(cluster)
    scope.defer(async () => {
      await Promise.all(engines.map((engine) => engine.stop()))
    })
    await Promise.all(engines.map((engine) => engine.start()))
    for (const [tag, contents] of Object.entries(images())) {
      const { archive, flags } = await packImage(cluster.dir, contents)
      await Promise.all(engines.map((engine) => engine.docker('import', ...flags, archive, tag)))
    }

    manager = await cluster.startNode('manager', on(engines[0]))
    worker = await cluster.startNode('worker', on(engines[1]))
    scope.defer(() => manager.stop())
    const keptFiles = projectFilePrefix(nameForPath('gallery', './notes.db'))
    scope.defer(() => rmSync(keptFiles, { recursive: true, force: true }))

    // Over TCP, meshctl knows that the nodes cannot see its folders.
    const proxy = scope.use(createServer((it) => it.pipe(connect(manager.socketPath)).pipe(it)))
    await once(proxy.listen(0, '127.0.0.1'), 'listening')
    host = `tcp://127.0.0.1:${(proxy.address() as AddressInfo).port}`
    laptop = join(cluster.dir, 'laptop')
    writeProjects(laptop)
  })
  after(() => scope.disposeAsync())

  test('each project serves, and has its data where its site must run, with its owners', async () => {
    await Promise.all(stacks.map(deploy))
    for (const stack of stacks) {
      await visit(stack)
      assert.deepEqual(await homesOf(stack), ['n1'], stack)
    }
    const stat = ['stat', '-c', '%u:%g %a', '/chat/config']
    const [container = ''] = await containersOf('chat_app')
    assert.equal(await engines[0].docker('exec', container, ...stat), '2000:2000 755')
  })

  const containersOf = async (service: string, engine = engines[0]): Promise<string[]> =>
    (await engine.docker('ps', '-qf', `label=mesh.service=${service}`)).split('\n')

  test('a worker gets a large folder with its link, and keeps a file that was empty', async () => {
    await deploy('gallery')
    assert.equal(await get(8004, '/'), 'gallery')
    const [web = ''] = await containersOf('gallery_web', engines[1])
    const photo = hash('sha256', readFileSync(join(laptop, 'gallery/html/photo.jpg')))
    const sum = await engines[1].docker('exec', web, 'sha256sum', '/html/photo.jpg')
    assert.equal(sum.split(' ')[0], photo)

    await ok(manager, 'service', 'update', '--force', 'gallery_notes')
    const [notes = ''] = await containersOf('gallery_notes', engines[1])
    assert.equal(await engines[1].docker('exec', notes, 'cat', '/notes.db'), 'start\nstart')
  })

  test('a second deploy changes nothing, and prints no warning', async () => {
    for (const stack of [...stacks, 'gallery']) {
      const { out, err } = await deploy(stack)
      assert.match(out, /^no changes$/m)
      assert.doesNotMatch(out + err, /warning/i)
    }
  })

  test("the engine's volume prune spares a stopped stack", async () => {
    await ok(manager, 'stack', 'stop', 'files')
    await ok(manager, 'cluster', 'prune', '--yes')
    await engines[0].docker('volume', 'prune', '--force')
    await ok(manager, 'stack', 'start', 'files')
    await visit('files')
  })

  test('every site serves without the worker, and without a command', async () => {
    await Promise.all([worker.killNode(), engines[1].kill()])
    for (const stack of stacks) await visit(stack)
    assert.equal(await get(8004, '/'), 'gallery')
  })

  test("the manual's way back to Compose keeps every visit", async () => {
    const manual = readFileSync(join(productRoot, 'docs/apps/stacks.md'), 'utf8')
    const [, copy = '', start = ''] =
      /## Going back to `docker compose`[^]*?```sh\n([^]*?)(docker compose .*)\n```/.exec(manual) ??
      assert.fail('the manual has no such commands')
    const compose = await condaProgram('docker-compose')
    const env = { DOCKER_HOST: `unix://${engines[0].socket}` }

    for (const stack of ['chat', 'files'] as const) {
      const said = await ok(manager, 'stack', 'rm', stack)
      const folders = [...said.matchAll(/^kept (\.\S+) in volume (\S+) on n1$/gm)]
      assert.equal(folders.length, stack === 'chat' ? 4 : 0, said)
      if (stack === 'files') {
        assert.match(said, /^kept volume files_rows on n1$/m)
        assert.match(said, /^kept files_queue:\/data in volume \S+ on n1$/m)
      }

      const script = [
        `cd ${join(laptop, stack)}`,
        ...folders.map(([, path = '', volume = '']) =>
          copy.replace(/shop-postgres-\w+/, volume).replaceAll('./postgres', path),
        ),
        start.replace('docker compose', compose).replace('shop', stack),
      ]
      await outputOf(runProgram('sh', ['-ec', script.join('\n')], { env, timeoutMs }))
      await visit(stack)
    }
  })
})
