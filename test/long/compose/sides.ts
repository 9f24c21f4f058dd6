// Two machines with the same engine: one runs projects under Compose, and the other under meshd.
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { DaemonCluster, waitUntilUp } from '#test/support/daemon.ts'
import { dockerUnavailable } from '#test/support/docker/docker-engine.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { ok } from '#test/support/meshctl.ts'
import { Lan, namespacesUnavailable, type LanHost } from '#test/support/namespaces.ts'
import { underCompose, underMeshd, type ProjectRunner } from './project-runner.ts'

const net = '198.18.90'

/** Returns why the machines cannot run here, or false if they can. */
export const sidesUnavailable = (): string | false =>
  dockerUnavailable() ?? namespacesUnavailable() ?? false

/** A machine on which projects run. */
export interface Side {
  readonly isCompose: boolean
  readonly engine: LanEngine
  readonly address: string
  /** A third machine, for clients. */
  readonly outside: LanHost
  readonly project: (name: string) => Promise<ProjectRunner>
  readonly reboot: () => Promise<void>
}

/** Stands in for systemd's programs. `systemctl is-system-running` prints the file `state`, as its manual says. */
function writeSystemdPrograms(dir: string): void {
  mkdirSync(dir)
  writeFileSync(join(dir, 'state'), 'running\n')
  const systemctl = `#!/bin/sh\n[ "$1" = is-system-running ] && cat ${dir}/state && grep -q running ${dir}/state\n`
  writeFileSync(join(dir, 'systemctl'), systemctl, { mode: 0o755 })
  writeFileSync(join(dir, 'systemd-notify'), '#!/bin/sh\n', { mode: 0o755 })
}

/** Starts Compose's machine and meshd's. They end with `scope`. */
export async function startSides(scope: AsyncDisposableStack): Promise<Side[]> {
  const lan = scope.use(new Lan('compose', [[`${net}.1`], [`${net}.2`], [`${net}.3`]]))
  const outside = lan.hosts[2] as LanHost
  const cluster = new DaemonCluster(net, { runtime: 'docker' })
  const [own, other] = ['n1', 'compose'].map((name, at) => {
    const flags = [`--bip=198.18.${91 + at}.1/24`, '--ip-forward=true']
    const dir = join(cluster.dir, `engine-${name}`)
    return new LanEngine({ name, host: lan.hosts[at] as LanHost, dir, flags, kind: 'current' })
  }) as [LanEngine, LanEngine]
  scope.use(cluster)
  scope.defer(async () => {
    await Promise.all([own.stop(), other.stop()])
  })
  await Promise.all([own.start(), other.start()])

  const systemd = join(cluster.dir, 'systemd')
  writeSystemdPrograms(systemd)
  const env = ['env', `PATH=${systemd}:${process.env['PATH']}`, `NOTIFY_SOCKET=${systemd}/notify`]
  const daemon = await cluster.startNode('manager', {
    prefix: [...own.host.prefix, ...env],
    dockerSocket: own.socket,
  })
  scope.defer(() => daemon.stop())
  await ok(daemon, 'cluster', 'update', '--allow-privileged')

  const compose: Side = {
    isCompose: true,
    engine: other,
    address: `${net}.2`,
    outside,
    project: (name) => underCompose(other, name, join(cluster.dir, 'compose', name)),
    async reboot() {
      await other.shutDown()
      await other.restart()
    },
  }
  const meshd: Side = {
    isCompose: false,
    engine: own,
    address: `${net}.1`,
    outside,
    project: async (name) => underMeshd(daemon, name, join(cluster.dir, 'meshd', name)),
    async reboot() {
      writeFileSync(join(systemd, 'state'), 'stopping\n')
      process.kill(daemon.pid, 'SIGTERM')
      await daemon.exited()
      await own.shutDown()
      writeFileSync(join(systemd, 'state'), 'running\n')
      await own.restart()
      daemon.start()
      await waitUntilUp(daemon)
    },
  }
  return [compose, meshd]
}
