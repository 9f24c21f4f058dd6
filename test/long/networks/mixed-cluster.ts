// A cluster of Engine 28, Engine 20.10 behind ufw, and an engine in a user namespace.
import { join } from 'node:path'
import { DaemonCluster } from '#test/support/daemon.ts'
import { dockerUnavailable } from '#test/support/docker/docker-engine.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { eventually } from '#test/support/eventually.ts'
import { Lan, namespacesUnavailable, type LanHost } from '#test/support/namespaces.ts'
import { sh, startContainer } from '#test/support/user-namespace.ts'

export const net = '198.18.91'
export const skip = dockerUnavailable() ?? namespacesUnavailable('nft', 'conntrack', 'ufw') ?? false

export const soon = <T>(check: () => Promise<T>): Promise<T> => eventually(check, 40_000, 500)
export const setFiltering = (engine: LanEngine, value: number) =>
  sh(engine, `echo ${value} >/proc/sys/net/bridge/bridge-nf-call-iptables`)

/** Finds the task of a service on an engine. `prefix` runs a program in its network namespace. */
export async function taskOn(engine: LanEngine, service: string) {
  const [id = ''] = (await engine.docker('ps', '-qf', `name=${service}`)).split('\n')
  const format = '{{.State.Pid}} {{.NetworkSettings.Networks.proxy.IPAddress}}'
  const [pid, address = ''] = (await engine.docker('inspect', '-f', format, id)).split(' ')
  return { id, address, prefix: ['nsenter', `--target=${pid}`, '--net'] }
}

export async function startCluster(scope: AsyncDisposableStack, label: string) {
  const lan = scope.use(new Lan(label, [[`${net}.1`], [`${net}.2`], []]))
  const container = scope.use(await startContainer(lan.hosts[2] as LanHost, `${net}.3`))
  const cluster = scope.use(new DaemonCluster(net, { runtime: 'docker' }))
  const engines = lan.hosts.with(2, container).map((host, at) => {
    const name = `n${at + 1}`
    const dir = join(cluster.dir, `${name}-engine`)
    return new LanEngine({
      name,
      host,
      dir,
      flags: ['--ip-forward=true'],
      kind: at === 0 ? 'current' : 'system',
    })
  }) as [LanEngine, LanEngine, LanEngine]
  scope.defer(async () => {
    await Promise.all(cluster.daemons.map((daemon) => daemon.killNode()))
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  await Promise.all(engines.map((engine) => engine.start()))
  await sh(
    engines[1],
    `cp -a /etc/ufw ${cluster.dir}; mount --bind ${cluster.dir}/ufw /etc/ufw
     ufw allow from ${net}.0/24; ufw --force enable`,
  )

  const slowNft = join(import.meta.dirname, '../../support/docker/slow-nft')
  const env = ['env', `PATH=${slowNft}:${process.env['PATH']}`]
  const startNode = (role: 'manager' | 'worker', { host, socket }: LanEngine) =>
    cluster.startNode(role, { prefix: [...host.prefix, ...env], dockerSocket: socket })
  const manager = await startNode('manager', engines[0])
  for (const engine of engines.slice(1)) await startNode('worker', engine)
  return { manager, engines, dir: cluster.dir }
}
