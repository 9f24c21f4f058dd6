// A node in a user namespace, as in an unprivileged LXC container, beside an ordinary manager.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster } from '#test/support/daemon.ts'
import { dockerUnavailable } from '#test/support/docker/docker-engine.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { expectFindings } from '#test/support/doctor.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { Lan, namespacesUnavailable, type LanHost } from '#test/support/namespaces.ts'
import { sh, startContainer } from '#test/support/user-namespace.ts'

const net = '198.18.87'
const skip = dockerUnavailable() ?? namespacesUnavailable('nft', 'conntrack') ?? false

test('a node in an unprivileged container runs overlay networks', { skip }, async (t) => {
  await using scope = new AsyncDisposableStack()
  const lan = scope.use(new Lan('lxc', [[`${net}.1`], []]))
  const container = scope.use(await startContainer(lan.hosts[1] as LanHost, `${net}.2`))
  const cluster = scope.use(new DaemonCluster(net, { runtime: 'docker' }))
  const engines = [lan.hosts[0] as LanHost, container].map((host, at) => {
    const name = `n${at + 1}`
    return new LanEngine({
      name,
      host,
      dir: join(cluster.dir, `${name}-engine`),
      flags: ['--ip-forward=true'],
    })
  }) as [LanEngine, LanEngine]
  scope.defer(async () => {
    await Promise.all(cluster.daemons.map((daemon) => daemon.killNode()))
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  await Promise.all(engines.map((engine) => engine.start()))
  const startNode = (role: 'manager' | 'worker', { host, socket }: LanEngine) =>
    cluster.startNode(role, { prefix: host.prefix, dockerSocket: socket })
  const [, inside] = engines
  const manager = await startNode('manager', engines[0])
  const worker = await startNode('worker', inside)
  const create = (name: string, node: string, ...flags: string[]) => {
    const common = `--no-resolve-image --init --network back --constraint node.hostname==${node}`
    const script = `echo ${name} >/tmp/index.html && exec httpd -f -p 80 -h /tmp`
    const args = ['--name', name, ...common.split(' '), ...flags, 'busybox', 'sh', '-c', script]
    return ok(manager, 'service', 'create', '--detach', ...args)
  }
  const expectOutput = (service: string, script: string, expected: string) =>
    eventually(
      async () => {
        const id = await inside.docker('ps', '-qf', `name=${service}`)
        assert.equal(await inside.docker('exec', id, 'timeout', '20', 'sh', '-c', script), expected)
      },
      60_000,
      250,
    )
  await ok(manager, 'network', 'create', '--driver', 'overlay', '--internal', 'back')
  await create('sleeper', 'n1', '--label', 'mesh.sleep=5s')
  await create('near', 'n2', '--publish', '8080:80')
  await create('client', 'n2')

  await t.test('a published port, and a virtual IP on the same bridge', async () => {
    await expectOutput('client', 'wget -qO- near', 'near')
    const get = `busybox wget -Y off -qO- ${net}.2:8080`
    await eventually(async () => assert.equal(await sh(engines[0], get), 'near\n'))
    await expectFindings(manager, [/^confinement warning: n2: .*cannot open \/dev\/net\/tun/])
  })

  await t.test('mesh.callers admits only the callers that it names', async () => {
    await ok(manager, 'service', 'update', '--detach', '--label-add', 'mesh.callers=none', 'near')
    await expectOutput('client', 'wget -qO- tasks.near 2>&1 | grep -o refused', 'refused')
    await ok(manager, 'service', 'update', '--detach', '--label-add', 'mesh.callers=client', 'near')
    await expectOutput('client', 'wget -qO- near', 'near')
  })

  await t.test("the Docker socket, with an engine that does not see meshd's data", async () => {
    await sh(inside, `mount -t tmpfs tmpfs ${worker.options.dir}`)
    await create('proxy', 'n2', '--mount', 'type=bind,src=/var/run/docker.sock,dst=/api.sock')
    await expectOutput('proxy', 'stat -c %F /api.sock', 'socket')
    // The relay ends with its socket.
    scope.defer(async () => {
      await sh(container, 'rm -r /run/meshd-relay-*')
    })
  })

  await t.test('a connection wakes a service on the other node', async () => {
    await eventually(
      async () => assert.notEqual(await engines[0].docker('ps', '-qf', 'status=exited'), ''),
      60_000,
      250,
    )
    await expectOutput('client', 'wget -qO- sleeper', 'sleeper')
  })
})
