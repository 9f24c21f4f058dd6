import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  execInTask,
  idle,
  killTask,
  placedTasksOf,
  removeAndWait,
  runningTasksOf,
  timeoutMs,
  waitForPs,
  waitForSingleTask,
  waitForSpread,
  waitForStatus,
  type PlacedTask,
  type Scenario,
} from './scenario-context.ts'

interface InspectedContainer {
  readonly Config: Readonly<Record<string, unknown>>
  readonly HostConfig: Readonly<Record<string, unknown>>
  readonly State: { readonly Running: boolean }
}

const dockerOnTask = async (
  { machine, containerId }: PlacedTask,
  ...verb: string[]
): Promise<string> => {
  assert.ok(machine.engine)
  return machine.engine.docker(...verb, containerId)
}

const inspect = async (placed: PlacedTask): Promise<InspectedContainer> =>
  (JSON.parse(await dockerOnTask(placed, 'inspect')) as [InspectedContainer])[0]

const volume = async ({ machine, task }: PlacedTask, verb: string): Promise<string> =>
  (await machine.engine?.docker('volume', verb, `data-${task.Slot}`)) ?? ''

const noRestart = ['--restart-condition', 'none']
const quickRestart = ['--restart-delay', '100ms']

const fullFlags = (source: string): readonly string[] => [
  ...['--user', '1000:1000', '--group', '1001', '--workdir', '/tmp'],
  ...['--hostname', '{{.Service.Name}}-{{.Task.Slot}}', '--container-label', 'team=blue'],
  ...['--label', 'tier=gold'],
  ...['--env', 'A={{index .Service.Labels "tier"}}@{{.Node.Hostname}}'],
  ...['--env', 'P={{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}'],
  ...['--mount', `type=bind,source=${source},target=/bound,readonly`],
  ...['--mount', 'type=volume,source=data-{{.Task.Slot}},target=/data,volume-label=a=b'],
  ...['--mount', 'type=tmpfs,target=/scratch,tmpfs-size=1048576,tmpfs-mode=1770'],
  ...['--limit-cpu', '0.5', '--limit-memory', '64m', '--limit-pids', '50'],
  ...['--ulimit', 'nofile=512:1024', '--sysctl', 'net.ipv4.ip_unprivileged_port_start=0'],
  ...['--cap-add', 'NET_ADMIN', '--cap-drop', 'CHOWN', '--init', '--read-only', '--tty'],
  ...['--stop-signal', 'SIGINT', '--oom-score-adj', '100'],
  ...['--dns', '198.51.100.7', '--dns-search', 'example.com', '--dns-option', 'ndots:2'],
  ...['--host', 'db:198.51.100.8', '--log-driver', 'json-file', '--log-opt', 'max-size=1m'],
  ...['--health-cmd', 'true', '--health-interval', '1s', '--health-retries', '2'],
  ...['--stop-grace-period', '1s', '--replicas', '3', '--replicas-max-per-node', '1'],
]

/** The `HostConfig` that `fullFlags` must produce. */
const fullHostConfig = {
  NanoCpus: 5e8,
  Memory: 64 * 1024 * 1024,
  PidsLimit: 50,
  CapAdd: ['CAP_NET_ADMIN'],
  CapDrop: ['CAP_CHOWN'],
  GroupAdd: ['1001'],
  Init: true,
  ReadonlyRootfs: true,
  OomScoreAdj: 100,
  Dns: ['198.51.100.7'],
  DnsSearch: ['example.com'],
  DnsOptions: ['ndots:2'],
  ExtraHosts: ['db:198.51.100.8'],
  Sysctls: { 'net.ipv4.ip_unprivileged_port_start': '0' },
  Ulimits: [{ Name: 'nofile', Soft: 512, Hard: 1024 }],
  LogConfig: { Type: 'json-file', Config: { 'max-size': '1m' } },
}

async function assertContainerConfig(placed: PlacedTask): Promise<void> {
  const { Config, HostConfig } = await inspect(placed)
  const env = Config['Env'] as string[]
  assert.ok(env.includes(`A=gold@${placed.machine.name}`), env.join(' '))
  assert.ok(env.includes('P=linux/x86_64'), env.join(' '))
  assert.deepEqual(
    [Config['User'], Config['WorkingDir'], Config['Hostname'], Config['Tty']],
    ['1000:1000', '/tmp', `full-${placed.task.Slot}`, true],
  )
  assert.equal((Config['Labels'] as Record<string, string>)['team'], 'blue')
  assert.equal(Config['StopSignal'], 'SIGINT')
  const check = { Test: ['CMD-SHELL', 'true'], Interval: 1e9, Retries: 2 }
  assert.deepEqual(Config['Healthcheck'], check)
  const names = Object.keys(fullHostConfig)
  const actual = Object.fromEntries(names.map((name) => [name, HostConfig[name]]))
  assert.deepEqual(actual, fullHostConfig)
}

async function assertSettingsInside(placed: PlacedTask): Promise<void> {
  assert.match(await execInTask(placed, 'mount'), /\/scratch type tmpfs .*size=1024k,mode=1770/)
  assert.match(await execInTask(placed, 'id'), /uid=1000 gid=1000 groups=1000,1001|groups=1001/)
  await assert.rejects(execInTask(placed, 'touch', '/bound/x'), /Read-only/)
  await assert.rejects(execInTask(placed, 'touch', '/x'), /Read-only/)
  const files = ['/proc/1/cmdline', '/etc/hosts', '/etc/resolv.conf', '/proc/1/limits']
  const start = '/proc/sys/net/ipv4/ip_unprivileged_port_start'
  const output = await execInTask(placed, 'cat', ...files, start)
  assert.match(output, /^\S*docker-init[\s\S]*198\.51\.100\.8\s+db$/m)
  // On the task bridge, the engine's resolver forwards to the servers of `HostConfig.Dns`.
  assert.match(output, /^nameserver 127\.0\.0\.11$/m)
  assert.match(output, /^search example\.com$/m)
  assert.match(output, /^options .*ndots:2/m)
  assert.match(output, /^Max open files\s+512\s+1024\s[\s\S]*^0$/m)
}

/** A directory that tasks of either runtime can read, for the file that controls their health. */
const scratch = ({ machines: [{ engine }], dir }: EngineFixture): string =>
  engine === null ? dir : '/tmp'

const hostPort = 18_090
const healthPort = 18_083

/** Container settings and exit statuses. Each scenario uses separate services. */
export const containerScenarios: readonly Scenario[] = [
  {
    name: 'every engine applies all container settings of a spec',
    only: 'docker',
    async run(fixture) {
      const source = join(fixture.dir, 'bound')
      mkdirSync(source)
      await createService(fixture, 'full', fullFlags(source))
      await waitForSpread(fixture, 'full', [1, 1, 1])
      const placedTasks = await placedTasksOf(fixture, 'full')
      for (const placed of placedTasks) {
        await assertContainerConfig(placed)
        await assertSettingsInside(placed)
        assert.match(await volume(placed, 'inspect'), /"a": "b"/)
      }
      await removeAndWait(fixture, 'full')
      await ok(fixture.machines[0], 'volume', 'rm', 'data-1', 'data-2', 'data-3')
    },
  },
  {
    name: 'a bind mount without its source is rejected with its path',
    only: 'docker',
    async run(fixture) {
      const mount = ['--mount', 'type=bind,source=/no/such/folder,target=/x']
      await createService(fixture, 'bind', [...noRestart, '--replicas', '3', ...mount])
      const pattern = /^rejected .*bind source path does not exist: \/no\/such\/folder/
      await waitForStatus(fixture, 'bind', pattern)
      await removeAndWait(fixture, 'bind')
    },
  },
  {
    name: 'unsupported fields, bad templates and bad image names are rejected by name',
    async run({ machines: [, { daemon }] }) {
      const refusal = async (...flags: string[]): Promise<string> => {
        const args = ['service', 'create', '-d', '--no-resolve-image', ...flags, 'busybox']
        const { code, stderr } = await daemon.meshctl(...args)
        assert.equal(code, 1, stderr)
        return stderr
      }
      const mount = await refusal('--mount', 'type=cluster,source=x,target=/x')
      assert.match(mount, /Mounts\.0\.Type .*not supported yet/)
      const badTemplate = await refusal('--env', 'A={{.Unknown.ID}}')
      assert.match(await refusal('app:${TAG}'), /Image.* is not a valid repository\/tag/)
      assert.match(badTemplate, /Env\.0.*\{\{\.Unknown\.ID\}\} uses an unknown field or function/)
    },
  },
  {
    name: 'a service with a mount stays pending on process nodes',
    only: 'process',
    async run(fixture) {
      await createService(fixture, 'mounts', ['--mount', 'type=tmpfs,target=/x'])
      await waitForPs(fixture, 'mounts', /Pending .*runtime process has no Mounts/)
      await removeAndWait(fixture, 'mounts')
    },
  },
  {
    name: 'a task runs only once it is healthy, and an unhealthy task is stopped and replaced',
    async run(fixture) {
      const healthFile = join(scratch(fixture), 'well')
      const flags = ['--health-cmd', `test -e ${healthFile} || { echo not well; false; }`]
      flags.push('--health-interval', '300ms', '--health-retries', '3')
      // The first check that passes ends the start period.
      flags.push('--health-start-period', '10m', '-p', `${healthPort}:80`, ...quickRestart)
      await createService(fixture, 'well', flags, fixture.web)
      await waitForStatus(fixture, 'well', /^starting /)
      assert.equal(
        (await runningTasksOf(fixture, 'well')).length,
        0,
        'running before it was healthy',
      )
      const [placed] = await placedTasksOf(fixture, 'well')
      assert.ok(placed)
      // A task is `starting` already before the engine has started its container.
      await waitFor('the container runs', () =>
        execInTask(placed, 'touch', healthFile).then(() => true),
      )
      const { task } = await waitForSingleTask(fixture, 'well')
      assert.equal((await fixture.get(fixture.machines[0], healthPort)).status, 200)
      await execInTask(placed, 'rm', healthFile)
      await waitForStatus(fixture, 'well', /^failed .*unhealthy container: not well/)
      await waitFor('the task is replaced', async () => {
        return (await placedTasksOf(fixture, 'well')).some(({ task: { ID } }) => ID !== task.ID)
      })
      await removeAndWait(fixture, 'well')
    },
  },
  {
    name: "docker pause, rm and restart of a container show in its task's status",
    longReason: 'rule-tested-in-ci',
    only: 'docker',
    async run(fixture) {
      await createService(fixture, 'hand', quickRestart)
      const first = await waitForSingleTask(fixture, 'hand')
      await dockerOnTask(first, 'pause')
      await waitForStatus(fixture, 'hand', /^running \| container is paused/)
      await dockerOnTask(first, 'unpause')
      await waitForStatus(fixture, 'hand', /^running \| started/)
      await dockerOnTask(first, 'rm', '-f')
      await waitForStatus(fixture, 'hand', /^failed .*removed outside of meshd|^failed .*137/)
      const second = await waitForSingleTask(fixture, 'hand')
      await dockerOnTask(second, 'restart', '-t', '0')
      await waitForStatus(
        fixture,
        'hand',
        /^failed .*(restarted outside of meshd|non-zero exit \(\d+\))/,
      )
      const third = await waitForSingleTask(fixture, 'hand')
      assert.notEqual(third.containerId, second.containerId)
      const hasStopped = async (): Promise<boolean> => !(await inspect(second)).State.Running
      await waitFor('the restarted container is stopped', hasStopped)
      await dockerOnTask(second, 'start')
      await waitFor('it is stopped again after docker start', hasStopped)
      await dockerOnTask(third, 'pause')
      await removeAndWait(fixture, 'hand')
    },
  },
  {
    name: 'reports exit codes with the last log line, and keeps the logs of exited tasks',
    async run(fixture) {
      const [, second] = fixture.machines
      const fails = ['busybox', 'sh', '-c', 'echo the disk is full >&2; exit 3']
      await createService(fixture, 'words', noRestart, fails)
      await createService(fixture, 'done', noRestart, ['busybox', 'true'])
      await createService(fixture, 'wrong', noRestart, ['busybox', 'no-such-program'])
      await createService(fixture, 'killed', quickRestart)
      const killed = await waitForSingleTask(fixture, 'killed')
      await killTask(killed)
      await waitForStatus(fixture, 'killed', /^failed .*non-zero exit \(137\)/)
      assert.notEqual((await waitForSingleTask(fixture, 'killed')).task.ID, killed.task.ID)
      await waitForStatus(fixture, 'words', /^failed .*non-zero exit \(3\): the disk is full/)
      await waitForStatus(fixture, 'done', /^complete \| finished/)
      await waitForStatus(fixture, 'wrong', /^failed .*no-such-program/)
      const { stderr } = await second.daemon.meshctl('service', 'logs', '--raw', 'words')
      assert.equal(stderr, 'the disk is full\n')
      await removeAndWait(fixture, 'words', 'done', 'wrong', 'killed')
    },
  },
  {
    name: 'reports an out-of-memory kill',
    only: 'docker',
    async run(fixture) {
      // Wait first: the engine misses an OOM kill right after the start.
      const fillMemory = 'sleep 1; exec dd if=/dev/zero of=/tmp/x bs=1M count=64'
      const limits = ['--limit-memory', '8m', '--mount', 'type=tmpfs,target=/tmp']
      await createService(
        fixture,
        'oom',
        [...noRestart, ...limits],
        ['busybox', 'sh', '-c', fillMemory],
      )
      await waitForStatus(fixture, 'oom', /^failed .*non-zero exit \(137\): .*out of memory/)
      const [{ daemon }] = fixture.machines
      await waitFor('the doctor names the kill', async () =>
        /killed \d+ process\w* of service oom .* limit of 8MiB/.test(
          (await daemon.meshctl('doctor')).stdout,
        ),
      )
      await removeAndWait(fixture, 'oom')
    },
  },
  {
    name: 'each node runs at most one task per host-mode port, and serves it directly',
    async run(fixture) {
      const [first] = fixture.machines
      const publish = ['-p', `mode=host,published=${hostPort},target=80`]
      await createService(fixture, 'own', ['--replicas', '4', ...publish], fixture.web)
      await waitForSpread(fixture, 'own', [1, 1, 1])
      await waitForPs(
        fixture,
        'own',
        new RegExp(`no suitable node .*host-mode port ${hostPort}/tcp already in use`),
      )
      for (const machine of fixture.machines) {
        await waitFor(`${machine.name} responds`, async () => {
          return (await fixture.get(machine, hostPort)).status === 200
        })
      }
      const ports = (await placedTasksOf(fixture, 'own')).flatMap(
        ({ task }) => task.Status.PortStatus?.Ports ?? [],
      )
      const published = ports.map(({ PublishedPort }) => PublishedPort)
      assert.deepEqual(published, [hostPort, hostPort, hostPort])
      const args = ['service', 'create', '-d', '--no-resolve-image', '-p', `${hostPort}:80`]
      const taken = await first.daemon.meshctl(...args, ...idle)
      assert.match(taken.stderr, /published in mode host by service own/)
      await createService(fixture, 'any', ['-p', 'mode=host,target=80'], fixture.web)
      const { Ports = [] } = (await waitForSingleTask(fixture, 'any')).task.Status.PortStatus ?? {}
      assert.ok((Ports[0]?.PublishedPort ?? 0) > 1024)
      await removeAndWait(fixture, 'own', 'any')
    },
  },
  {
    name: 'services can be created and removed in quick succession',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const mount = ['--init', '--mount', 'type=volume,target=/data']
      const flags = fixture.machines[0].engine === null ? [] : mount
      for (let round = 0; round < 6; round++) {
        const name = `hurry${round}`
        await createService(fixture, name, ['--replicas', '3', ...flags])
        if (round % 2 === 0) await waitForSpread(fixture, name, [1, 1, 1])
        await ok(fixture.machines[round % 3]!, 'service', 'rm', name)
      }
    },
  },
  {
    name: 'the built-in image is built on each engine and sees the client address',
    only: 'docker',
    longReason: 'slow-program',
    async run(fixture) {
      const [, second] = fixture.machines
      const publish = ['--publish', '18082:80', '--label', 'mesh.ingress.18082.proxy-protocol=v2']
      await createService(fixture, 'identity', [...publish, '--replicas', '3'], ['meshd/whoami'])
      // Three engines each import the Node binary, beside five other scenarios.
      const isBuilt = async () => (await runningTasksOf(fixture, 'identity')).length === 3
      await waitFor('each engine has built the image', isBuilt, 3 * timeoutMs)
      await waitForSpread(fixture, 'identity', [1, 1, 1])
      await waitFor('whoami reports the client address', async () => {
        const { task: by } = await fixture.get(second, 18_082)
        return /^client: 198\.18\.\d+\.4:\d+$/m.test(by)
      })
      await removeAndWait(fixture, 'identity')
    },
  },
]
