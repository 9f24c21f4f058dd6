// Tasks and stand-alone containers that mount the Docker socket.
import assert from 'node:assert/strict'
import { rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { relayPidOf } from '#node/containers/socket-relay/socket-relay.ts'
import { waitUntilUp } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { dockerOn } from '#test/support/meshctl.ts'
import {
  createService,
  execInTask,
  removeAndWait,
  waitForSingleTask,
  waitForStatus,
  type PlacedTask,
  type Scenario,
} from '../engines/scenario-context.ts'

const image = 'docker-cli:test'

/** Runs a task with the docker CLI on the second machine, with `source` as its Docker socket. */
async function startClient(
  fixture: EngineFixture,
  name: string,
  source: string,
  ...flags: string[]
): Promise<PlacedTask> {
  const mount = ['--mount', `type=bind,source=${source},target=/var/run/docker.sock,readonly`]
  const placement = ['--constraint', `node.hostname==${fixture.machines[1].name}`]
  const all = [...mount, ...placement, '--read-only', '--restart-delay', '0s', ...flags]
  await createService(fixture, name, all, [image, 'sleep', '1000'])
  return waitForSingleTask(fixture, name)
}

let imported: Promise<void> | null = null
const importClient = (fixture: EngineFixture): Promise<void> =>
  (imported ??= importImage(fixture, image, { programs: ['docker'] }, [fixture.machines[1]]))

const shell = (task: PlacedTask, script: string): Promise<string> =>
  execInTask(task, 'sh', '-c', script)

const countNodes = (task: PlacedTask): Promise<string> => shell(task, 'docker node ls -q | wc -l')

const socketMount = '/var/run/docker.sock:/var/run/docker.sock:ro'

/** Runs a stand-alone container with the docker CLI through meshd's socket on the second machine. */
async function runClient(fixture: EngineFixture, name: string, ...flags: string[]) {
  const machine = fixture.machines[1]
  const engine = machine.engine ?? assert.fail()
  const run = ['run', '-d', '--name', name, '--stop-signal=SIGKILL', '-v', socketMount, ...flags]
  await dockerOn(machine)(...run, image, 'sleep', '1000')
  const info = ['docker', 'info', '--format', '{{.Swarm.LocalNodeState}}']
  return {
    sees: (state: string): Promise<void> =>
      waitFor(`${name} sees the swarm as ${state}`, async () => {
        return (await engine.docker('exec', name, ...info)) === state
      }),
    [Symbol.asyncDispose]: async () => {
      await engine.docker('rm', '-f', name)
    },
  }
}

/** These run beside other scenarios. */
export const socketScenarios: readonly Scenario[] = [
  {
    name: 'a task sees the cluster through a mounted Docker socket, unless a label opts out',
    async run(fixture) {
      await importClient(fixture)
      const engineSocket = fixture.machines[1].daemon.options.dockerSocket ?? ''
      const optOut = ['--label', 'mesh.container.docker-socket=engine']
      const [task, plain] = await Promise.all([
        startClient(fixture, 'socket', '/run/docker.sock'),
        startClient(fixture, 'socket-engine', engineSocket, ...optOut),
      ])
      assert.equal(await countNodes(task), '3')
      const state = "docker info --format '{{.Swarm.LocalNodeState}}'"
      assert.equal(await shell(plain, state), 'inactive')

      const { gid, mode } = await stat(engineSocket)
      const access = `${gid} ${(mode & 0o777).toString(8)}`
      assert.equal(await shell(task, "stat -c '%g %a' /var/run/docker.sock"), access)

      // `wc` prints only after the end of its input, which travels as a half-close.
      const exec = `head -c 1000000 /dev/zero | docker exec -i ${plain.containerId} wc -c`
      assert.equal(await shell(task, exec), '1000000')
      const events = 'docker events --since 1h --filter type=service --filter event=create'
      const firstMatch = `timeout 2 ${events} >/dev/shm/events; grep -c name=socket-engine /dev/shm/events`
      await waitFor('the event stream delivers', async () => {
        return (await shell(task, firstMatch)) === '1'
      })
      await removeAndWait(fixture, 'socket', 'socket-engine')
    },
  },
  {
    name: 'a stand-alone container sees the cluster through a mounted Docker socket',
    async run(fixture) {
      await importClient(fixture)
      await using client = await runClient(fixture, 'alone')
      await client.sees('active')
      const format = '{{index .HostConfig.Binds 0}} {{(index .Mounts 0).Source}}'
      const shown = await dockerOn(fixture.machines[1])('inspect', '-f', format, 'alone')
      assert.equal(shown.trim(), `${socketMount} /var/run/docker.sock`)
    },
  },
]

/** These kill a daemon. */
export const socketFailureScenarios: readonly Scenario[] = [
  {
    name: 'a mounted Docker socket outlives the daemon, and its task is replaced if it is lost',
    longReason: 'variant-in-ci',
    async run(fixture) {
      await importClient(fixture)
      const { daemon } = fixture.machines[1]
      const task = await startClient(fixture, 'socket-restart', daemon.socketPath)
      // The ingress stays, or the leader would replace the tasks of a node that is slow to return.
      await daemon.killDaemon()
      daemon.start()
      await waitUntilUp(daemon)
      await waitFor('the same task sees the cluster', async () => {
        return (await countNodes(task)) === '3'
      })
      assert.equal((await waitForSingleTask(fixture, 'socket-restart')).task.ID, task.task.ID)

      await rm(join(daemon.options.dir, 'data/relay.sock'))
      await waitForStatus(fixture, 'socket-restart', /failed.*Docker socket that it had mounted/)
      await waitFor('its successor sees the cluster', async () => {
        return (await countNodes(await waitForSingleTask(fixture, 'socket-restart'))) === '3'
      })
      await removeAndWait(fixture, 'socket-restart')
    },
  },
  {
    name: 'a stand-alone container starts without meshd, and sees the cluster once it is back',
    longReason: 'real-timeout',
    async run(fixture) {
      await importClient(fixture)
      const { daemon, engine } = fixture.machines[1]
      assert.ok(engine)
      await using always = await runClient(fixture, 'alone-always', '--restart=always')
      await using once = await runClient(fixture, 'alone-once')
      await daemon.killDaemon()
      await always.sees('inactive')

      const folder = join(daemon.options.dir, 'data-relay')
      process.kill((await relayPidOf(folder)) ?? assert.fail())
      await waitFor('the relay has ended', async () => (await relayPidOf(folder)) === null)
      await engine.docker('restart', 'alone-always', 'alone-once')
      await once.sees('inactive')
      daemon.start()
      await waitUntilUp(daemon)
      await always.sees('active')
      // Without a restart policy, a second run could do harm.
      await once.sees('inactive')
      await waitFor('the doctor names the other one', async () => {
        return (await daemon.meshctl('doctor')).stdout.includes('docker restart alone-once')
      })
    },
  },
]
