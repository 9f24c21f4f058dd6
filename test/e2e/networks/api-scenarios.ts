// The network API, as the docker CLI uses it.
import assert from 'node:assert/strict'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { dockerOn } from '#test/support/meshctl.ts'
import {
  execInTask,
  idle,
  removeServices,
  waitForSingleTask,
  type Scenario,
} from '../engines/scenario-context.ts'

const create = ['service', 'create', '-d', '--no-resolve-image', '--stop-signal', 'SIGKILL']

/** Runs the docker CLI on the first machine, asserts that it fails, and returns its message. */
async function failureOf({ machines }: EngineFixture, ...args: string[]): Promise<string> {
  const { code, stderr } = await machines[0].daemon.docker(...args)
  assert.notEqual(code, 0, args.join(' '))
  return stderr
}

const stackFile = `
version: '3.8'
services:
  db:
    image: busybox
    command: sleep 1000
    stop_grace_period: 1s
    networks: [private]
networks:
  private:
    ipam:
      config: [{ subnet: 10.201.1.0/24 }]
`

/** These use the names `api-*` and the subnets in 10.201.0.0/16. */
export const apiScenarios: readonly Scenario[] = [
  {
    name: 'the docker CLI moves a service between networks, and sees the addresses of its container',
    longReason: 'variant-in-ci',
    needsDockerCli: true,
    async run(fixture) {
      const docker = dockerOn(fixture.machines[0])
      await docker('network', 'create', '-d', 'overlay', '--subnet', '10.201.0.0/29', 'api-small')
      await docker('network', 'create', '-d', 'overlay', '--opt', 'encrypted', 'api-large')
      await docker(...create, '--name', 'api-web', '--network', 'name=api-small,alias=www', ...idle)
      const placed = await waitForSingleTask(fixture, 'api-web')
      const format = '{{range .NetworksAttachments}}{{.Network.Spec.Name}} {{.Addresses}}{{end}}'
      const attachments = await docker('inspect', '--type', 'task', '-f', format, placed.task.ID)
      assert.equal(attachments.trim(), 'api-small [10.201.0.2/29]')
      assert.match(await execInTask(placed, 'ip', 'address'), /inet 10\.201\.0\.2\/29/)

      const onNode = dockerOn(placed.machine)
      const listed = await onNode('network', 'ls', '-f', 'name=api-small', '--format', '{{.Scope}}')
      assert.equal(listed.trim(), 'swarm')
      const members =
        '{{range .Containers}}{{.IPv4Address}}{{end}} {{(index .Services "api-web").VIP}}'
      const inspected = await onNode('network', 'inspect', '-v', '-f', members, 'api-small')
      assert.equal(inspected.trim(), '10.201.0.2/29 10.201.0.4')
      // The CLI 29 prints the id instead of the name, also on a Swarm.
      // See `test/findings/docker-service-inspect-shows-network-id.sh`.
      const id = (await docker('network', 'inspect', '-f', '{{.Id}}', 'api-small')).trim()
      const pretty = await docker('service', 'inspect', '--pretty', 'api-web')
      assert.match(pretty, new RegExp(`Networks: (?:api-small|${id}) `))
      assert.match(await failureOf(fixture, 'network', 'rm', 'api-small'), /in use by service/)
      assert.match(await failureOf(fixture, 'service', 'scale', 'api-web=9'), /too few free/)

      const move = ['--network-rm', 'api-small', '--network-add', 'api-large']
      await docker('service', 'update', '-q', '--update-monitor', '100ms', ...move, 'api-web')
      await docker('network', 'rm', 'api-small')
      await removeServices(fixture, 'api-web')
      await docker('network', 'rm', 'api-large')
    },
  },
  {
    name: 'a stack with a fixed subnet can be deployed again right after its removal',
    longReason: 'variant-in-ci',
    needsDockerCli: true,
    async run(fixture) {
      const docker = dockerOn(fixture.machines[0])
      const directory = await mkdtemp(join(tmpdir(), 'mesh-stack-'))
      await using cleanup = new AsyncDisposableStack()
      cleanup.defer(() => rm(directory, { recursive: true }))
      const file = join(directory, 'stack.yml')
      await writeFile(file, stackFile)
      for (let round = 0; round < 2; round++) {
        await docker('stack', 'deploy', '--resolve-image', 'never', '-c', file, 'api-stack')
        const placed = await waitForSingleTask(fixture, 'api-stack_db')
        assert.match(await execInTask(placed, 'ip', 'address'), /inet 10\.201\.1\.2\/24/)
        await docker('stack', 'rm', 'api-stack')
      }
      assert.equal((await docker('network', 'ls', '-q', '-f', 'name=api-stack')).trim(), '')
    },
  },
  {
    name: 'a node creates a swarm-scoped network from its own configuration, and removes it with its last task',
    needsDockerCli: true,
    async run(fixture) {
      const [, machine] = fixture.machines
      const docker = dockerOn(fixture.machines[0])
      const onNode = dockerOn(machine)
      await onNode('network', 'create', '--config-only', '--subnet', '10.201.2.0/24', 'api-config')
      const scope = ['-d', 'bridge', '--scope', 'swarm', '--config-from', 'api-config']
      await docker('network', 'create', ...scope, 'api-scoped')
      const flags = ['--network', 'api-scoped', '--constraint', `node.hostname==${machine.name}`]
      await docker(...create, '--name', 'api-scoped', ...flags, ...idle)
      const placed = await waitForSingleTask(fixture, 'api-scoped')
      assert.match(await execInTask(placed, 'ip', 'address'), /inet 10\.201\.2\.2\/24/)
      assert.match(await failureOf(fixture, 'network', 'rm', 'api-scoped'), /in use by service/)
      await removeServices(fixture, 'api-scoped')
      await docker('network', 'rm', 'api-scoped')
      await waitFor('the configuration is unused', async () => {
        return (await machine.daemon.docker('network', 'rm', 'api-config')).code === 0
      })
    },
  },
  {
    name: "the docker CLI puts a service on the host's network, and cannot take a node's subnet",
    needsDockerCli: true,
    async run(fixture) {
      const docker = dockerOn(fixture.machines[0])
      await docker(...create, '--name', 'api-host', '--network', 'host', ...idle)
      const { machine, containerId } = await waitForSingleTask(fixture, 'api-host')
      const mode = await dockerOn(machine)(
        'inspect',
        '-f',
        '{{.HostConfig.NetworkMode}}',
        containerId,
      )
      assert.equal(mode.trim(), 'host')
      await removeServices(fixture, 'api-host')
      const address = (await docker('node', 'inspect', '-f', '{{.Status.Addr}}', 'self')).trim()
      const flags = ['-d', 'overlay', '--subnet', `${address}/24`, 'api-lan']
      assert.match(
        await failureOf(fixture, 'network', 'create', ...flags),
        /overlaps .* of node n\d/,
      )
    },
  },
]
