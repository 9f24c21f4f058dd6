// Stand-alone containers on attachable networks, through meshd's socket and on the engine's own.
import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { condaProgram } from '#test/support/conda-program.ts'
import { runProgram, waitUntilUp } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'
import {
  createService,
  removeAndWait,
  waitForSingleTask,
  type Scenario,
} from '../engines/scenario-context.ts'

/** A container on a machine, by name or id. */
type Located = readonly [machine: Machine, container: string]

const serve = (text: string): string => `echo ${text} >/tmp/index.html; exec httpd -f -p 80 -h /tmp`
const server = (text: string): string[] => ['busybox', 'sh', '-c', serve(text)]

function onEngine({ engine }: Machine, ...args: string[]): Promise<string> {
  assert.ok(engine)
  return engine.docker(...args)
}

/** Waits until a request from the container to each name gives the expected body. */
async function waitForBodies([machine, container]: Located, expected: Record<string, string>) {
  const request = String.raw`printf 'GET / HTTP/1.0\r\n\r\n' | timeout 3 nc $name 80 2>&1 | tail -1`
  const script = `for name in ${Object.keys(expected).join(' ')}; do echo "$(${request})"; done`
  await waitFor(`${container} reaches ${Object.keys(expected).join()}`, async () => {
    const output = await onEngine(machine, 'exec', container, 'sh', '-c', script)
    assert.deepEqual(output.split('\n'), Object.values(expected))
    return true
  })
}

const resolves = async ([machine, container]: Located, name: string): Promise<boolean> =>
  /^Name:/m.test(
    await onEngine(machine, 'exec', container, 'sh', '-c', `nslookup -type=a ${name}; true`),
  )

const waitForBridge = (machine: Machine, network: string): Promise<void> =>
  waitFor(`${machine.name} has ${network}`, async () => {
    return (await onEngine(machine, 'network', 'inspect', '-f', '{{.Name}}', network)) === network
  })

/** Writes a Compose project, and returns a function that runs Compose on it against a socket. */
async function composeProject(fixture: EngineFixture, name: string, networks: object) {
  const dir = join(fixture.dir, name)
  const app = { image: 'busybox', command: ['sh', '-c', serve(name)], stop_signal: 'SIGKILL' }
  const services = { [`${name}-app`]: { ...app, pull_policy: 'never', networks: ['shared'] } }
  await mkdir(dir)
  await writeFile(join(dir, 'compose.yaml'), JSON.stringify({ services, networks }))
  const program = await condaProgram('docker-compose')
  return async (socket: string, ...args: string[]): Promise<string> => {
    const env = { DOCKER_HOST: `unix://${socket}` }
    const output = await runProgram(program, ['--project-directory', dir, ...args], { env })
    assert.equal(output.code, 0, output.stderr)
    return output.stdout.trim()
  }
}

/** These run beside other scenarios. */
export const standaloneScenarios: readonly Scenario[] = [
  {
    name: 'docker run joins an attachable network on both sockets, and names resolve across nodes',
    async run(fixture) {
      const [first, second, third] = fixture.machines
      const docker = dockerOn(second)
      const id = await ok(first, 'network', 'create', '--attachable', 'solo')
      // At once and on another node: the API waits for the bridge.
      const flags = ['--network-alias', 'solo-alias', '--dns-opt', 'ndots:2']
      await docker('run', '-d', '--name', 'solo-a', '--network', id, ...flags, ...server('a'))
      const placement = ['--constraint', `node.hostname==${first.name}`]
      await createService(fixture, 'solo-web', ['--network', 'solo', ...placement], server('web'))
      await waitForBridge(third, 'solo')
      await onEngine(third, 'run', '-d', '--name', 'solo-b', '--network', 'solo', ...server('b'))
      const task = await waitForSingleTask(fixture, 'solo-web')
      await Promise.all([
        waitForBodies([second, 'solo-a'], { 'solo-b': 'b', 'solo-web': 'web' }),
        waitForBodies([third, 'solo-b'], { 'solo-a': 'a', 'solo-alias': 'a', 'solo-web': 'web' }),
        waitForBodies([first, task.containerId], { 'solo-a': 'a', 'solo-b': 'b' }),
      ])

      for (const reference of ['solo', id, id.slice(0, 12)]) {
        const names = await docker('ps', '-f', `network=${reference}`, '--format', '{{.Names}}')
        assert.equal(names, 'solo-a\n')
      }
      const format = '{{.NetworkSettings.Networks.solo.NetworkID}}'
      assert.equal(await docker('inspect', '-f', format, 'solo-a'), `${id}\n`)
      const { stderr } = await first.daemon.meshctl('network', 'rm', 'solo')
      assert.match(stderr, /is in use/)

      // Engine 28 queries the host's servers from the host, so these containers need the gateway.
      await onEngine(first, 'network', 'create', 'solo-local')
      const local = ['run', '-d', '--network', 'solo-local', '--name']
      await onEngine(first, ...local, 'solo-c', ...server('c'))
      await onEngine(first, ...local, 'solo-d', ...server('d'))
      await ok(first, 'network', 'connect', '--alias', 'solo-late', id, 'solo-c')
      await waitForBodies([third, 'solo-b'], { 'solo-late': 'c' })
      await waitForBodies([first, 'solo-c'], { 'solo-b': 'b', 'solo-d': 'd' })
      // Unlike the C library, nslookup does not try the second server.
      await waitFor('nslookup finds a local name', () => resolves([first, 'solo-c'], 'solo-d'))
      await dockerOn(first)('network', 'disconnect', id, 'solo-c')
      await waitFor('its resolv.conf is restored', async () => {
        return !(await onEngine(first, 'exec', 'solo-c', 'cat', '/etc/resolv.conf')).includes(
          'meshd',
        )
      })
      await waitFor('the name is withdrawn', async () => {
        return !(await resolves([third, 'solo-b'], 'solo-late'))
      })

      await docker('rm', '-f', 'solo-a')
      await onEngine(first, 'rm', '-f', 'solo-c', 'solo-d')
      await onEngine(first, 'network', 'rm', 'solo-local')
      await onEngine(third, 'rm', '-f', 'solo-b')
      await removeAndWait(fixture, 'solo-web')
      await ok(first, 'network', 'rm', 'solo')
    },
  },
  {
    name: 'docker run is refused on a network that is not attachable, and for a foreign address',
    async run({ machines: [first, second] }) {
      const run = (network: string, ...flags: string[]) =>
        second.daemon.docker(
          'run',
          '--rm',
          '--network',
          network,
          ...flags,
          'busybox',
          'hostname',
          '-i',
        )
      await ok(first, 'network', 'create', 'solo-closed')
      await ok(first, 'network', 'create', '--attachable', '--subnet', '10.77.0.0/24', 'solo-ip')
      assert.match((await run('solo-closed')).stderr, /network solo-closed not manually attachable/)
      const { stderr } = await run('solo-ip', '--ip', '10.77.0.5')
      const [, start] = /cannot be used on this node.* from 10\.77\.0\.(\d+)\//.exec(stderr) ?? []
      assert.ok(start, stderr)
      const address = `10.77.0.${Number(start) + 2}`
      assert.equal((await run('solo-ip', '--ip', address)).stdout.trim(), address)
      await ok(first, 'network', 'rm', 'solo-closed')
      await ok(first, 'network', 'rm', 'solo-ip')
    },
  },
  {
    name: 'Compose creates an overlay network through meshd, and joins it on the socket of an engine',
    longReason: 'slow-program',
    async run(fixture) {
      const [first, second] = fixture.machines
      const declared = { name: 'composed', driver: 'overlay', attachable: true }
      const owner = await composeProject(fixture, 'owner', { shared: declared })
      const external = { name: 'composed', external: true }
      const user = await composeProject(fixture, 'user', { shared: external })
      const { socketPath } = first.daemon
      await owner(socketPath, 'up', '-d')
      const ownerId = await owner(socketPath, 'ps', '-q')
      await waitForBridge(second, 'composed')
      for (const socket of [second.engine?.socket ?? '', second.daemon.socketPath]) {
        await user(socket, 'up', '-d')
        const userId = await user(socket, 'ps', '-q')
        await waitForBodies([first, ownerId], { 'user-app': 'user' })
        await waitForBodies([second, userId], { 'owner-app': 'owner' })
        await user(socket, 'up', '-d')
        assert.equal(await user(socket, 'ps', '-q'), userId, 'a second up keeps the container')
        await user(socket, 'down')
      }
      await owner(socketPath, 'up', '-d')
      assert.equal(await owner(socketPath, 'ps', '-q'), ownerId, 'a second up keeps the container')
      await owner(socketPath, 'down')
      assert.equal(await ok(first, 'network', 'ls', '-q', '-f', 'name=composed'), '')
    },
  },
]

/** These kill a daemon. */
export const standaloneFailureScenarios: readonly Scenario[] = [
  {
    name: 'the name of a stand-alone container resolves throughout a restart of its daemon',
    longReason: 'variant-in-ci',
    async run({ machines: [first, second] }) {
      await ok(first, 'network', 'create', '--attachable', 'kept')
      await dockerOn(first)('run', '-d', '--name', 'kept-a', '--network', 'kept', ...server('a'))
      await dockerOn(second)('run', '-d', '--name', 'kept-b', '--network', 'kept', ...server('b'))
      await waitForBodies([first, 'kept-a'], { 'kept-b': 'b' })
      const script =
        'while :; do nslookup -type=a kept-b | grep -c ^Name; usleep 50000; done >/tmp/log'
      await onEngine(first, 'exec', '-d', 'kept-a', 'sh', '-c', script)
      const results = async (): Promise<string[]> =>
        (await onEngine(first, 'exec', 'kept-a', 'cat', '/tmp/log')).split('\n')
      await second.daemon.killDaemon()
      second.daemon.start()
      await waitUntilUp(second.daemon)
      // 100 more queries take longer than the former daemon's records are kept.
      const count = (await results()).length + 100
      await waitFor('more queries', async () => (await results()).length > count)
      assert.deepEqual(new Set(await results()), new Set(['1']))
      await onEngine(first, 'rm', '-f', 'kept-a')
      await onEngine(second, 'rm', '-f', 'kept-b')
      await ok(first, 'network', 'rm', 'kept')
    },
  },
]
