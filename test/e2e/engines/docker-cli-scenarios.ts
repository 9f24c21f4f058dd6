import assert from 'node:assert/strict'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaProgram } from '#test/support/conda-program.ts'
import { runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { dockerOn, lines, ok, outputOf, runningTasks } from '#test/support/meshctl.ts'
import {
  placedTasksOf,
  removeAndWait,
  type Scenario,
  timeoutMs,
  waitForNoContainers,
} from './scenario-context.ts'
import { startLinesOf, chattyTask } from './log-scenarios.ts'

const pagePort = 18_084

const worksOnFollower: Scenario = {
  name: 'the docker CLI manages nodes and services through a follower',
  longReason: 'variant-in-ci',
  needsDockerCli: true,
  async run(fixture) {
    const docker = dockerOn(await followerOf(fixture))
    assert.match(await docker('info'), /Swarm: active[\s\S]*Managers: 3\s+Nodes: 3/)
    assert.match(await docker('node', 'inspect', 'self'), /"Role": "manager"/)
    assert.match(await docker('node', 'ls'), /n1 +Ready[\s\S]*n2 +Ready[\s\S]*n3 +Ready/)
    assert.match(
      await docker('node', 'ls', '--format', '{{.Status}} {{.ManagerStatus}}'),
      /Ready Leader/,
    )
    const flags = ['--quiet', '--no-resolve-image', '--update-monitor', '1s', '--name', 'cli']
    const talking = ['--stop-signal', 'SIGKILL', '--replicas', '3', ...chattyTask]
    await docker('service', 'create', ...flags, ...talking)
    assert.match(await docker('service', 'ls'), /cli +replicated +3\/3 +busybox/)
    const update = ['--quiet', '--no-resolve-image', '--label-add', 'a=b', '--replicas', '4']
    await docker('service', 'update', ...update, 'cli')
    assert.match(await docker('service', 'ps', 'cli'), /cli\.4 .* Running /)
    await docker('service', 'rollback', '--quiet', 'cli')
    assert.match(await docker('service', 'ls'), /cli +replicated +3\/3 /)
    assert.match(await docker('service', 'inspect', '--pretty', 'cli'), /Name:\s+cli/)
    assert.match(await docker('node', 'ps', 'n1', 'n2', 'n3'), /cli\.\d/)
    const startLines = startLinesOf(await docker('service', 'logs', 'cli'))
    const slots = new Set(startLines.map((line) => line.at(-1)))
    // The rollback removes a task of the node that has the most, which need not be that of slot 4.
    const listing = await docker('service', 'ps', '-f', 'desired-state=running', 'cli')
    const kept = listing.match(/(?<=cli\.)\d/g) ?? []
    assert.equal(kept.length, 3, listing)
    for (const slot of kept) assert.ok(slots.has(slot), startLines.join())
    await docker('service', 'rm', 'cli')
  },
}

const servesNewestCli: Scenario = {
  name: 'the newest docker CLI updates and rolls back a service, and parses every kind of object',
  only: 'docker',
  async run(fixture) {
    const program = await condaProgram('docker-cli')
    const { daemon } = await followerOf(fixture)
    const docker = (line: string): Promise<string> =>
      outputOf(runProgram(program, ['-H', `unix://${daemon.socketPath}`, ...line.split(' ')]), line)

    await docker('network create --driver overlay newest')
    const flags =
      '--detach --no-resolve-image --stop-signal SIGKILL --network newest --dns 192.0.2.1'
    await docker(`service create ${flags} --name newest busybox sleep 600`)
    await waitFor(
      'its task runs',
      async () => (await runningTasks(daemon, 'newest')) === 1,
      timeoutMs,
    )
    // This CLI fails on any address in a response that it cannot parse.
    assert.match(await docker('network inspect --verbose newest'), /"EndpointIP": "\d/)
    assert.match(await docker('network ls'), /newest +overlay/)
    assert.match(await docker('service ps newest'), /newest\.1 /)
    assert.match(await docker('service ls'), /newest +replicated/)
    assert.match(await docker('node ls'), /n3 +Ready/)
    assert.match(await docker('info'), /Swarm: active/)

    const env = 'service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env}} newest'
    await docker('service update --detach --env-add A=1 newest')
    assert.equal(await docker(env), '[A=1]\n')
    await docker('service rollback --detach newest')
    assert.equal(await docker(env), '[]\n')

    await removeAndWait(fixture, 'newest')
    const isRemoved = async () => (await daemon.docker('network', 'rm', 'newest')).code === 0
    await waitFor('its network is removed', isRemoved, timeoutMs)
  },
}

const publishesPort: Scenario = {
  name: 'a port published by the docker CLI serves on every node until its service is removed',
  longReason: 'variant-in-ci',
  needsDockerCli: true,
  async run(fixture) {
    const docker = dockerOn(await followerOf(fixture))
    const flags = ['--quiet', '--no-resolve-image', '--env', 'A=b', '-p', `${pagePort}:80`]
    flags.push('--stop-signal', 'SIGKILL', '--replicas', '3', '--name', 'page')
    await docker('service', 'create', ...flags, ...fixture.web)
    assert.equal((await docker('service', 'ps', '-q', 'page')).trim().split('\n').length, 3)
    const pretty = await docker('service', 'inspect', '--pretty', 'page')
    assert.match(pretty, new RegExp(`PublishedPort = ${pagePort}`))
    for (const machine of fixture.machines) {
      assert.equal((await fixture.get(machine, pagePort)).status, 200)
    }
    for (const { containerId, machine } of await placedTasksOf(fixture, 'page')) {
      const labels = await machine.engine?.docker(
        'inspect',
        '--format',
        '{{.Config.Labels}}',
        containerId,
      )
      if (labels !== undefined) assert.match(labels, /mesh\.cluster:.*mesh\.node:.*mesh\.task:/)
    }
    assert.match(await docker('node', 'ps', 'self'), /page\.\d/)
    await docker('service', 'scale', 'page=5')
    assert.match(await docker('service', 'ls'), /page +replicated +5\/5 /)
    const events = await docker('events', '--since', '1h', '--until', '0s')
    assert.match(events, /service create \w{25} \(name=page\)/)
    await docker('service', 'rm', 'page')
    await waitForNoContainers(fixture, 'page')
    const isClosed = (): Promise<boolean> => fixture.isRefused(fixture.machines[0], pagePort)
    await waitFor('its port is closed', isClosed)
  },
}

const forwardsEngineCommands: Scenario = {
  name: "docker run, exec, cp, build and events work through meshd's socket",
  only: 'docker',
  needsDockerCli: true,
  async run(fixture) {
    const machine = await followerOf(fixture)
    const docker = dockerOn(machine)
    const run = ['run', '--network', 'none', '--stop-signal', 'SIGKILL']
    const once = await machine.daemon.docker(
      ...run,
      '--rm',
      'busybox',
      'sh',
      '-c',
      'echo a; exit 7',
    )
    assert.deepEqual([once.code, once.stdout], [7, 'a\n'], once.stderr)
    await docker(...run, '--rm', '-d', '--name', 'plain', 'busybox', 'sleep', '60')
    const context = mkdtempSync(join(machine.daemon.options.dir, 'build-'))
    writeFileSync(join(context, 'Dockerfile'), 'FROM busybox\nCOPY Dockerfile /\n')
    await docker('cp', join(context, 'Dockerfile'), 'plain:/copied')
    assert.match(await docker('exec', 'plain', 'cat', '/copied'), /^FROM busybox/)
    await docker('stop', 'plain')
    // The CLI rounds `--until 0s` down to a whole second.
    await waitFor('the engine event is listed', async () => {
      return /container kill .*name=plain/.test(
        await docker('events', '--since', '1h', '--until', '0s'),
      )
    })
    // Debian's CLI has BuildKit's client built in, which uses the `/session` upgrade.
    const build = ['-H', `unix://${machine.daemon.socketPath}`, 'build', '-q', context]
    const built = await runProgram('/usr/bin/docker', build, { env: { DOCKER_BUILDKIT: '1' } })
    assert.equal(built.code, 0, built.stderr)
    await docker('rmi', built.stdout.trim())
  },
}

const servesUsers: Scenario = {
  name: "with a user's certificate, docker exec waits for its command, and a reader sees no arguments",
  only: 'docker',
  longReason: 'variant-in-ci',
  needsDockerCli: true,
  async run(fixture) {
    const [machine] = fixture.machines
    const addUser = async (role: string) => {
      const dir = join(fixture.dir, role)
      await ok(machine, 'user', 'add', role, '--role', role, '-o', dir)
      const [file, ...prefix] = [...fixture.outside.prefix, 'docker']
      const DOCKER_HOST = `tcp://${machine.daemon.address}:2377`
      const env = { DOCKER_HOST, DOCKER_TLS_VERIFY: '1', DOCKER_CERT_PATH: dir }
      return (...args: string[]) => runProgram(file, [...prefix, ...args], { env })
    }
    const deployer = await addUser('deployer')
    const reader = await addUser('reader')
    const flags = ['--rm', '-d', '--network=none', '--stop-signal=SIGKILL', '--name=watched']
    await outputOf(deployer('run', ...flags, 'busybox', 'sleep', '86399'))
    const exec = await deployer('exec', 'watched', 'sh', '-c', 'sleep 1; echo "canary"; exit 3')
    assert.deepEqual([exec.code, exec.stdout], [3, 'canary\n'], exec.stderr)

    assert.match(await outputOf(deployer('top', 'watched')), /sleep 86399/)
    assert.match(await outputOf(reader('top', 'watched')), / sleep\s*$/)
    assert.match((await reader('top', 'watched', 'aux')).stderr, /a reader may not/)
    const events = ['events', '--since=1h', '--until=0s', '--filter=container=watched']
    await waitFor('the exec is listed', async () =>
      (await outputOf(deployer(...events))).includes('exec_die'),
    )
    assert.match(await outputOf(deployer(...events)), /canary/)
    const seen = await outputOf(reader(...events, '--format={{json .}}'))
    assert.match(seen, /"exec_start"/)
    assert.doesNotMatch(seen, /canary/)
    await outputOf(deployer('stop', 'watched'))
    await ok(machine, 'user', 'rm', 'deployer', 'reader')
  },
}

/** The real docker CLI against meshd's socket. */
export const dockerCliScenarios: readonly Scenario[] = [
  worksOnFollower,
  servesNewestCli,
  publishesPort,
  forwardsEngineCommands,
  servesUsers,
]

async function followerOf({ machines }: EngineFixture): Promise<Machine> {
  const format = '{{.Hostname}} {{.ManagerStatus}}'
  const rows = await lines(machines[0].daemon, 'node', 'ls', '--format', format)
  const follower = machines.find(({ name }) => rows.includes(`${name} Reachable`))
  assert.ok(follower, rows.join())
  return follower
}
