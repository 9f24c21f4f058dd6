import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { apiVersion } from '#api/server/request-context.ts'
import { DaemonCluster, runProgram, waitUntilUp, type Daemon } from '#test/support/daemon.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { SwarmEngine, swarmUnavailable } from '#test/support/docker/swarm-engines.ts'
import { waitFor } from '#test/support/eventually.ts'
import { lines, ok, outputOf } from '#test/support/meshctl.ts'
import { Lan } from '#test/support/namespaces.ts'
import { documentedDifferences, isCovered } from '../documented-differences.ts'
import { containerFacts } from './container-facts.ts'
import { configTemplate, containerCases, type ContainerCase } from './container-specs.ts'

const block = '198.18.47'
const address = `${block}.1`

/** Creates a service, and returns the id of its running container. Without IPVS, a Swarm has no virtual IPs. */
async function runService(
  api: SwarmApi,
  Name: string,
  { container, task, service }: ContainerCase,
): Promise<string> {
  const ContainerSpec = {
    Image: 'busybox:latest',
    Command: ['sleep', '600'],
    StopGracePeriod: 1e9,
    ...container,
  }
  const spec = {
    Name,
    TaskTemplate: { ContainerSpec, ...task },
    EndpointSpec: { Mode: 'dnsrr' },
    ...service,
  }
  await api.call('POST', '/services/create', spec)
  let id = ''
  await waitFor(`${Name} runs`, async () => {
    const [{ Status } = { Status: undefined }] = await api.tasksOf(Name)
    assert.equal(Status?.Err, undefined)
    id = Status?.ContainerStatus?.ContainerID ?? ''
    return Status?.State === 'running'
  })
  return id
}

describe('meshd and a Swarm on one Engine 28', { skip: swarmUnavailable() ?? false }, () => {
  const scope = new AsyncDisposableStack()
  let engine: SwarmEngine
  let daemon: Daemon
  let mesh: SwarmApi
  /** The engine's newest API version, which is older than meshd's. */
  let engineVersion: string
  const docker = (line: string): Promise<string> => outputOf(daemon.docker(...line.split(' ')))
  const listServices = () =>
    runProgram('docker', ['-H', `unix://${daemon.socketPath}`, 'service', 'ls'], {
      env: { DOCKER_API_VERSION: engineVersion },
    })
  const onBack = { task: { Networks: [{ Target: 'back' }] } }

  before(async () => {
    const [host = assert.fail()] = scope.use(new Lan('beside', [[address]])).hosts
    const cluster = scope.use(new DaemonCluster(block))
    engine = new SwarmEngine({
      name: 'n1',
      address,
      host,
      dir: join(cluster.dir, 'engine'),
      kind: 'current',
      flags: [],
    })
    scope.defer(() => engine.stop())
    await engine.start()
    await engine.api.call('POST', '/swarm/init', { ListenAddr: address })
    daemon = await cluster.startNode('manager', {
      runtime: 'docker',
      dockerSocket: engine.socket,
      prefix: engine.prefix,
    })
    scope.defer(() => daemon.stop())
    engineVersion = await engine.docker('version', '-f', '{{.Server.APIVersion}}')
    mesh = new SwarmApi(daemon.socketPath, engineVersion)
    for (const api of [engine.api, mesh]) {
      await api.call('POST', '/networks/create', {
        Name: 'back',
        Driver: 'overlay',
        Attachable: true,
      })
    }
  })
  after(() => scope.disposeAsync())

  test('a task is the container that Swarm makes, except for the documented differences', async () => {
    const observe = async (api: SwarmApi): Promise<Map<string, string>> => {
      const create = async (kind: string, spec: object): Promise<string> =>
        (JSON.parse(await api.call('POST', `/${kind}/create`, spec)) as { ID: string }).ID
      const cases = containerCases(
        await create('secrets', { Name: 'key', Data: btoa('value') }),
        await create('configs', {
          Name: 'page',
          Data: btoa(configTemplate),
          Templating: { Name: 'golang' },
        }),
      )
      const all = new Map<string, string>()
      for (const [name, spec] of Object.entries(cases)) {
        const facts = await containerFacts(engine, await runService(api, name, spec))
        for (const [field, value] of facts) all.set(`${name}|${field}`, value)
        await api.removeService(name)
      }
      return all
    }
    const [theirs, ours] = await Promise.all([
      observe(new SwarmApi(engine.socket, engineVersion)),
      observe(mesh),
    ])
    assert.equal(ours.get('global|hostname'), 'h-<node>')
    const differences = [...new Set([...theirs.keys(), ...ours.keys()])]
      .filter((key) => theirs.get(key) !== ours.get(key))
      .map((key) => [...key.split('|'), theirs.get(key) ?? 'absent', ours.get(key) ?? 'absent'])
    const rows = documentedDifferences('docs/dev/swarm-comparison.md', 'Containers')
    const unexpected = differences.filter((found) => !rows.some((row) => isCovered(found, row)))
    assert.equal(unexpected.length, 0, unexpected.map((cells) => cells.join(' | ')).join('\n'))
    assert.deepEqual(
      rows.filter((row) => !differences.some((found) => isCovered(found, row))),
      [],
    )
  })

  test('networks of one name stay apart, and a container joins the network of its socket', async () => {
    await runService(engine.api, 'old', onBack)
    await runService(mesh, 'new', onBack)
    await docker('run -d --init --name guest --network back busybox sleep 600')
    await waitFor('the guest reaches the task', async () =>
      /1 packets received/.test(await docker('exec guest ping -c1 -W1 new')),
    )
    assert.equal(await docker('ps -f network=back -f name=guest --format {{.Networks}}'), 'back\n')
    await engine.docker(...'run -d --init --name other --network back busybox sleep 600'.split(' '))
    await engine.docker('exec', 'other', 'ping', '-c1', 'old')
    for (const [api, Container] of [
      [engine.api, 'other'],
      [mesh, 'guest'],
    ] as const) {
      const message = new RegExp(`"${Container} is already attached to network back"`)
      await assert.rejects(api.call('POST', '/networks/back/connect', { Container }), message)
    }
    await docker('network disconnect back guest')
    await docker('rm -f guest other')
  })

  test("listings, events and prunes leave out the Swarm's objects", async () => {
    await engine.docker('network', 'create', '-d', 'overlay', 'unused')
    await engine.docker('network', 'create', 'local')
    const names = await lines(daemon, 'network', 'ls', '--format', '{{.Scope}} {{.Name}}')
    assert.deepEqual(
      names.filter((it) => it.startsWith('swarm')),
      ['swarm back', 'swarm ingress'],
    )
    // docker rounds a relative time down to the second, so `0s` would leave out the latest events.
    const events = await docker('events --since 1m --until=-1s')
    assert.match(events, /name=local/)
    assert.doesNotMatch(events, /name=unused/)
    assert.match(await docker('network prune -f'), /^local$/m)
    await engine.docker('network', 'inspect', 'unused', 'docker_gwbridge')
  })

  test("a client may use the engine's API version, but no version that neither side has", async () => {
    assert.match(await outputOf(listServices()), / new /)
    // The CLI 29 cannot be made to send this version.
    const tooNew = new SwarmApi(daemon.socketPath, '1.99').call('GET', '/services')
    await assert.rejects(tooNew, new RegExp(`too new.* ${apiVersion}`))
  })

  test('the ports, tasks and networks stay when the Swarm is left', async () => {
    const running = await docker('ps -q -f name=new')
    await engine.docker('swarm', 'leave', '--force')
    await daemon.killDaemon()
    daemon.start()
    await waitUntilUp(daemon)
    assert.match(await ok(daemon, 'swarm', 'join-token', 'worker'), /:2378$/m)
    const Mounts = [{ Type: 'volume', Source: 'rows', Target: '/data' }]
    await docker(
      `exec ${await runService(mesh, 'db', { ...onBack, container: { Mounts } })} ping -c1 new`,
    )
    assert.equal(await docker('ps -q -f name=new'), running)
  })

  test('a node that leaves names its volumes, and then takes the default ports', async () => {
    for (const flags of [[], ['--force']]) {
      assert.match(
        (await daemon.meshctl('swarm', 'leave', ...flags)).stderr,
        /current data of volume .*rows/,
      )
    }
    assert.match((await daemon.meshctl('node', 'ls')).stderr, /meshctl swarm init/)
    assert.match(await ok(daemon, 'swarm', 'init'), /:2377$/m)
  })
})
