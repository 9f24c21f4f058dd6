import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { DaemonCluster, joinLine, runProgram, waitUntilUp } from '#test/support/daemon.ts'
import { dockerUnavailable } from '#test/support/docker/docker-engine.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok, outputOf } from '#test/support/meshctl.ts'
import { Lan, namespacesUnavailable, type LanHost } from '#test/support/namespaces.ts'
import { NatRouter } from '#test/support/nat-router.ts'

const net = '198.18.86'
const home = '192.168.1.2'
const skip = dockerUnavailable() ?? namespacesUnavailable('nft', 'conntrack') ?? false

const optionsOf = ({ host, socket }: LanEngine) => ({ prefix: host.prefix, dockerSocket: socket })

test('a worker behind a masquerading router joins and serves', { skip }, async () => {
  await using scope = new AsyncDisposableStack()
  const lan = scope.use(new Lan('nat', [[`${net}.1`], [`${net}.2`]]))
  const [cloud, machine] = lan.hosts as readonly [LanHost, LanHost]
  const router = new NatRouter(lan, 2, { inside: home, outside: `${net}.20` })
  const cluster = scope.use(new DaemonCluster(net, { runtime: 'docker' }))
  const engines = [cloud, machine].map((host, at) => {
    const name = `n${at + 1}`
    return new LanEngine({ name, host, dir: join(cluster.dir, `${name}-engine`), flags: [] })
  })
  scope.defer(async () => {
    await Promise.all(cluster.daemons.map((daemon) => daemon.stop()))
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  await Promise.all(engines.map((engine) => engine.start()))
  const manager = await cluster.startNode('manager', optionsOf(engines[0] as LanEngine))
  const flags = ['--ingress-engine', 'epoll']
  const worker = cluster.add({ ...optionsOf(engines[1] as LanEngine), address: home, flags })
  worker.start(await joinLine(manager, 'worker'))
  await waitUntilUp(worker)
  // The worker knows this once its own node has arrived in its catalog.
  await eventually(async () =>
    assert.match(await ok(worker, 'info', '--format', '{{json .Warnings}}'), /is outbound only/),
  )

  await ok(manager, 'network', 'create', '--driver', 'overlay', 'back')
  const create = (name: string, node: string, ...rest: string[]) =>
    ok(
      manager,
      ...[
        'service',
        'create',
        '--update-monitor=1s',
        '--name',
        name,
        '--network',
        'back',
        '--no-resolve-image',
      ],
      ...['--stop-grace-period', '0s', '--constraint', `node.hostname==${node}`, ...rest],
    )
  const serve = 'echo home | tee /tmp/index.html; exec httpd -f -p 80 -h /tmp'
  await Promise.all([
    create('web', 'n2', '--publish', '8080:80', 'busybox', 'sh', '-c', serve),
    create('client', 'n1', 'busybox', 'sleep', '3600'),
  ])

  const checkAll = async (): Promise<void> => {
    const fetch = ['timeout', '2', 'busybox', 'wget', '-qO-']
    const fromCloud = [...cloud.prefix, ...fetch, `http://${net}.1:8080`]
    const checks = [
      async () => (await outputOf(runProgram('env', ['-u', 'http_proxy', ...fromCloud]))).trim(),
      () => ok(manager, 'exec', 'client', '--', ...fetch, 'http://web'),
      () => ok(manager, 'exec', 'web', '--', 'cat', '/tmp/index.html'),
      () => ok(manager, 'service', 'logs', '--raw', 'web'),
    ]
    for (const check of checks) await eventually(async () => assert.equal(await check(), 'home'))
  }
  await checkAll()
  const promotion = await manager.meshctl('node', 'promote', 'n2')
  assert.match(promotion.stderr, /can't be promoted\n.*outbound only/)

  const task = await ok(manager, 'service', 'ps', '-q', 'web')
  router.setPublicAddress(`${net}.21`)
  router.flush()
  await checkAll()
  assert.equal(await ok(manager, 'service', 'ps', '-q', 'web'), task)
})
