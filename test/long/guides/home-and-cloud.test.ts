// docs/operate/cluster.md on real engines: n1 is a public manager with the edge, and the workers n2 and n3
// are behind different routers. Each test starts from the state that the one before it left.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { cp, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { connect } from 'node:tls'
import { productRoot } from '#platform/runtime/paths.ts'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import {
  createService,
  execInTask,
  placedTasksOf,
  waitForSingleTask,
  waitForSpread,
} from '#test/e2e/engines/scenario-context.ts'
import { importExampleImages } from '#test/e2e/stacks/example-images.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { getOver } from '#test/support/http.ts'
import { ok, succeeded } from '#test/support/meshctl.ts'
import { NatRouter } from '#test/support/nat-router.ts'
import { shellIn } from '#test/support/overlay/overlay-lan.ts'

const net = '198.18.80'
const host = 'notes.example.com'
const page = 'Notes\nThe first note\n'

describe('a public manager with two workers at home', { skip: enginesUnavailable() }, () => {
  let fixture: EngineFixture
  const routers: NatRouter[] = []
  const run = (...args: string[]): Promise<string> => ok(fixture.machines[0], ...args)
  const home = (): Promise<string> => run('volume', 'inspect', '-f', '{{.Home}}', 'notes_data')

  async function readPage(): Promise<string> {
    const socket = await fixture.connect(fixture.machines[0], 443)
    const secure = connect({ socket, servername: host, rejectUnauthorized: false })
    await once(secure, 'secureConnect')
    return (await getOver(secure, { host }, 10_000)).body
  }

  /** Waits until the site works, and both tasks of the app reach the database, one from the other home. */
  function waitUntilServed(): Promise<void> {
    return eventually(
      async () => {
        for (let count = 0; count < 4; count++) assert.equal(await readPage(), page)
        const tasks = await placedTasksOf(fixture, 'notes_app')
        assert.deepEqual(tasks.map(({ machine }) => machine.name).sort(), ['n2', 'n3'])
        for (const task of tasks) await execInTask(task, 'pg_isready', '-h', 'db')
      },
      120_000,
      500,
    )
  }

  const taskIds = async (): Promise<string[]> =>
    (await run('stack', 'ps', '-q', '-f', 'desired-state=running', 'notes')).split('\n').sort()

  before(async () => {
    fixture = await EngineFixture.ofEngines(['system', 'system', 'system'], {
      flags: ['--listen-addr', '0.0.0.0'],
      place(lan, number) {
        const outside = `${net}.${number}`
        const machine = lan.hosts[number - 1] ?? assert.fail()
        // Each pull would otherwise wait for a name server.
        shellIn(machine, 'ip rule add ipproto udp dport 53 prohibit')
        if (number === 1) {
          // As on the internet, packets for a private address leave the server, and get no answer.
          shellIn(machine, `ip route add 192.168.0.0/16 via ${net}.4`)
          return { role: 'manager', address: outside }
        }
        // Many routers hand out the same addresses.
        const inside = '192.168.1.2'
        routers.push(new NatRouter(lan, number, { inside, outside }))
        return { role: 'worker', address: inside }
      },
    })
    await importExampleImages(fixture)
  })
  after(() => fixture?.[Symbol.asyncDispose]())

  test('the workers join, and node ls shows how each is reached', async (t) => {
    const listing = await eventually(async () => {
      const text = await run('node', 'ls')
      assert.match(text, / n2 +Ready .* outbound only: from n1 by call-back, from n3 through n1$/m)
      assert.match(text, / n3 +Ready .* outbound only: from n1 by call-back, from n2 through n1$/m)
      return text
    })
    t.diagnostic(listing)
  })

  test('the edge serves the example stack, with its database at home', async () => {
    await run('node', 'update', '--label-add', 'site=cloud', 'n1')
    for (const name of ['n2', 'n3']) await run('node', 'update', '--label-add', 'site=home', name)
    await run('edge', 'update', '--constraint', 'node.labels.site==cloud')
    await run('edge', 'enable')
    const dir = join(fixture.dir, 'notes')
    await cp(join(productRoot, 'docs/examples/notes'), dir, { recursive: true })
    await writeFile(join(dir, 'db_password.txt'), 'correct horse\n')
    const files = ['compose', 'order', 'home'].flatMap((name) => ['-c', join(dir, `${name}.yaml`)])
    await run('stack', 'deploy', '--resolve-image', 'never', ...files, 'notes')
    await waitUntilServed()
    assert.match(await home(), /^n[23]$/)
  })

  test('logs and exec reach a task at home', async () => {
    assert.match(await run('service', 'logs', 'notes_db'), /@n[23] +\| Success/)
    assert.match(await run('exec', 'notes_db', 'psql', '--version'), /PostgreSQL/)
  })

  test('the database moves to the other home', async () => {
    const { machine } = await waitForSingleTask(fixture, 'notes_db')
    const to = machine.name === 'n2' ? 'n3' : 'n2'
    await run('volume', 'move', 'notes_data', to)
    assert.equal(await home(), to)
    await waitUntilServed()
  })

  test('the database is backed up to the public server', async () => {
    await run('backup', 'target', 'add', 'cloud', 'node:n1', '--schedule', '0 0 29 2 *')
    await run('backup', 'run', 'notes_db')
    await run('backup', 'verify', 'notes_db')
  })

  test('a pushed image runs at home', async () => {
    const [n1] = fixture.machines
    await importImage(fixture, 'pushed:1', { files: { '/version': 'pushed' } }, [n1])
    const env = { ...process.env, DOCKER_HOST: `unix://${n1.engine?.socket}` }
    await succeeded(
      meshctl(n1.daemon.socketPath, ['image', 'push', 'pushed:1'], { env, speedup: 1 }),
    )
    const flags = ['--mode', 'global', '--constraint', 'node.labels.site==home']
    await createService(fixture, 'pushed', flags, ['pushed:1', 'sleep', '1000'])
    await waitForSpread(fixture, 'pushed', [0, 1, 1])
    await run('service', 'rm', 'pushed')
  })

  test('the workers renew their certificates, and no request fails', async () => {
    const failed = await fixture.underLoad(8080, [fixture.machines[0]], async () => {
      await run('swarm', 'ca', '--rotate', '-q')
    })
    assert.deepEqual(failed, [])
    await waitUntilServed()
  })

  for (const [event, cause] of Object.entries({
    'a new public address': (router: NatRouter, at: number) =>
      router.setPublicAddress(`${net}.${20 + at}`),
    'a flushed NAT table': (router: NatRouter) => router.flush(),
  })) {
    test(`${event} replaces no task`, async (t) => {
      const ids = await taskIds()
      const startMs = performance.now()
      for (const [at, router] of routers.entries()) cause(router, at)
      await waitUntilServed()
      t.diagnostic(`served again after ${Math.round(performance.now() - startMs)} ms`)
      await eventually(() => run('exec', 'notes_db', 'true'))
      assert.deepEqual(await taskIds(), ids)
    })
  }

  test('the doctor checks all three nodes, and finds no problem with the network', async (t) => {
    const report = await eventually(async () => {
      const { stdout } = await fixture.machines[0].daemon.meshctl('doctor', '--verbose')
      assert.match(stdout, /^nodes +ok +3 of 3 checked/m)
      for (const check of ['cluster-ports', 'published-ports', 'networks']) {
        assert.match(stdout, new RegExp(`^${check} +ok `, 'm'))
      }

      // ACME is off in this test, so the site's certificate is the only finding.
      const findingTitles = stdout.match(/^(warning|error): .*?(?=:|$)/gm)
      assert.match(stdout, /^certificates +warning +the CA, 3 nodes/m)
      assert.deepEqual(findingTitles, [
        'warning: the edge has only a self-signed certificate for notes.example.com',
      ])
      return stdout
    })
    t.diagnostic(report)
  })
})
