// A manager and a worker on real engines, and the helpers that the scenarios of this folder share.
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import Docker from 'dockerode'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { DaemonCluster, type Daemon } from '#test/support/daemon.ts'
import { LanEngine, type EngineKind } from '#test/support/docker/lan-engine.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { eventually } from '#test/support/eventually.ts'
import { Lan } from '#test/support/namespaces.ts'

/** A node, with dockerode on meshd's socket. */
export interface ClientNode {
  readonly daemon: Daemon
  readonly engine: LanEngine
  readonly docker: Docker
  readonly api: SwarmApi
}

export interface ClientCluster {
  readonly manager: ClientNode
  readonly worker: ClientNode
  /** A scratch directory. */
  readonly dir: string
}

/** The scenarios of one client, by test name. They use names and ports of their own. */
export type ClientScenarios = Readonly<Record<string, (cluster: ClientCluster) => Promise<void>>>

export const waitMs = 180_000

/** The manager has the current engine, because CapRover needs API 1.44. */
export async function startClientCluster(scope: AsyncDisposableStack): Promise<ClientCluster> {
  const net = '198.18.88'
  const dir = mkdtempSync(join(tmpdir(), 'clients-'))
  scope.defer(() => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }))
  const lan = scope.use(new Lan('clients', [[`${net}.1`], [`${net}.2`]]))
  const engines = (['current', 'system'] satisfies EngineKind[]).map((kind, at) => {
    const name = `n${at + 1}`
    const flags = [`--bip=198.18.${89 + at}.1/24`, '--ip-forward=true']
    const host = lan.hosts[at] ?? assert.fail()
    return new LanEngine({ name, host, dir: join(dir, name), flags, kind })
  })
  scope.defer(async () => {
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  await Promise.all(engines.map((engine) => engine.start()))
  const daemons = scope.use(new DaemonCluster(net, { runtime: 'docker' }))
  const start = async (role: 'manager' | 'worker', engine = engines[0]): Promise<ClientNode> => {
    assert.ok(engine)
    const options = { prefix: engine.host.prefix, dockerSocket: engine.socket }
    const daemon = await daemons.startNode(role, options)
    const { socketPath } = daemon
    return { daemon, engine, docker: new Docker({ socketPath }), api: new SwarmApi(socketPath) }
  }
  return { manager: await start('manager'), worker: await start('worker', engines[1]), dir }
}

/** Waits until a service has exactly `count` tasks, all running and up to date, and returns them. */
export function waitForTasks(
  { manager }: ClientCluster,
  service: string,
  count = 1,
): Promise<ApiTask[]> {
  const list = (more: object) =>
    manager.docker.listTasks({
      filters: JSON.stringify({ service: [service], 'desired-state': ['running'], ...more }),
    }) as Promise<ApiTask[]>
  const attempt = async (): Promise<ApiTask[]> => {
    const tasks = await list({ '_up-to-date': ['true'] })
    assert.deepEqual(
      tasks.map(({ Status }) => (Status.State === 'running' ? Status.State : Status)),
      Array.from({ length: count }, () => 'running'),
    )
    assert.equal((await list({})).length, count)
    return tasks
  }
  return eventually(attempt, waitMs, 300)
}

/** Waits as deployment scripts do, until `UpdateStatus` has this state. */
export function waitForUpdate(
  { manager }: ClientCluster,
  name: string,
  state = 'completed',
): Promise<ApiService> {
  const attempt = async (): Promise<ApiService> => {
    const service = await manager.api.service(name)
    assert.equal(service.UpdateStatus?.State, state)
    return service
  }
  return eventually(attempt, waitMs, 300)
}

export const containerOf = (task: ApiTask | undefined): string =>
  task?.Status.ContainerStatus?.ContainerID ?? assert.fail('the task has no container')

/** Runs a script in a container, and returns its output. */
export const shell = ({ engine }: ClientNode, container: string, script: string): Promise<string> =>
  engine.docker('exec', container, 'sh', '-c', script)

/** Waits until a script in a container prints `expected`. */
export function waitForOutput(
  node: ClientNode,
  container: string,
  script: string,
  expected: string,
): Promise<void> {
  const attempt = async () => assert.equal(await shell(node, container, script), expected)
  return eventually(attempt, waitMs, 500)
}

/** The command of a task that serves the text of `$BODY` on port 80. */
export const webCommand = ['sh', '-c', 'echo $BODY >/tmp/index.html; exec httpd -f -p 80 -h /tmp']
