// What a task sees as the source address of a client of a published port.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { runProgram } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  removeAndWait,
  waitForSingleTask,
  type Scenario,
} from '../engines/scenario-context.ts'

/** Replies on TCP and UDP port 7 with the address of the peer. */
const server = `#!/bin/sh
socat UDP4-RECVFROM:7,fork SYSTEM:'read line; echo $SOCAT_PEERADDR' &
exec socat TCP4-LISTEN:7,fork SYSTEM:'echo $SOCAT_PEERADDR'
`

const tcpSource = async (fixture: EngineFixture, machine: Machine, port: number): Promise<string> =>
  (await text(await fixture.connect(machine, port))).trim()

async function udpSource(
  { outside }: EngineFixture,
  { daemon }: Machine,
  port: number,
): Promise<string> {
  const socket = await outside.sockets.datagrams(outside.address)
  const reply = once(socket, 'message', { signal: AbortSignal.timeout(3000) })
  socket.send('hello\n', port, daemon.address)
  return String((await reply)[0]).trim()
}

/** Waits until a client of each node is seen with the expected address, by TCP and by UDP. */
async function waitForSource(
  fixture: EngineFixture,
  port: number,
  expected: string,
): Promise<void> {
  for (const machine of fixture.machines) {
    await waitFor(`port ${port} of ${machine.name} shows ${expected}`, async () => {
      const sources = [tcpSource, udpSource].map((source) => source(fixture, machine, port))
      assert.deepEqual(await Promise.all(sources), [expected, expected])
      return true
    })
  }
}

async function runOn({ engine }: Machine, ...argv: string[]): Promise<string> {
  const [file = '', ...args] = [...(engine?.host.prefix ?? []), ...argv]
  const { code, stdout, stderr } = await runProgram(file, args)
  assert.equal(code, 0, stderr)
  return stdout.trim()
}

const waitForMode = ({ machines }: EngineFixture, port: number, mode: string): Promise<void> =>
  waitFor(`ingress ls shows ${mode}`, async () => {
    const rows = await ok(machines[0], 'ingress', 'ls', '--format', '{{.Port}} {{.ClientAddress}}')
    return (
      rows.split('\n').filter((row) => row === `${port}/tcp ${mode}`).length === machines.length
    )
  })

const keepsAddress: Scenario = {
  name: "a task sees the client's address through every node, on any kind of network",
  async run(fixture) {
    const [first] = fixture.machines
    await importImage(fixture, 'peer', { programs: ['socat'], files: { '/bin/peer': server } })
    await Promise.all([
      ok(first, 'network', 'create', '-d', 'overlay', '--subnet', '10.91.1.0/24', 'peer-a'),
      ok(first, 'network', 'create', '-d', 'overlay', '--subnet', '10.91.2.0/24', 'peer-b'),
      ok(first, 'network', 'create', '-d', 'overlay', '--internal', 'peer-0'),
    ])
    const services = [
      { name: 'peer-plain', port: 18_191, node: 'n1', networks: [] },
      { name: 'peer-many', port: 18_192, node: 'n3', networks: ['peer-b', 'peer-0', 'peer-a'] },
      { name: 'peer-internal', port: 18_193, node: 'n2', networks: ['peer-0'] },
    ]
    await Promise.all(
      services.map(async ({ name, port, node, networks }) => {
        const flags = [
          '-p',
          `${port}:7`,
          '-p',
          `${port}:7/udp`,
          '--constraint',
          `node.hostname==${node}`,
        ]
        flags.push(...networks.flatMap((network) => ['--network', network]))
        await createService(fixture, name, flags, ['peer', 'peer'])
        await waitForSingleTask(fixture, name)
        await waitForSource(fixture, port, fixture.outside.address)
      }),
    )
    await waitForMode(fixture, 18_192, 'source')

    const gateway = /^10\.91\.[12]\.1$/
    assert.match(await runOn(first, 'socat', '-u', 'TCP4:127.0.0.1:18192', '-'), gateway)
    assert.match(await runOn(first, 'socat', '-u', 'TCP6:[::1]:18192', '-'), gateway)
    const { machine, containerId } = await waitForSingleTask(fixture, 'peer-many')
    const fromTask = (port: number) =>
      machine.engine?.docker(
        'exec',
        containerId,
        'socat',
        '-u',
        `TCP4:${machine.daemon.address}:${port}`,
        '-',
      )
    const ownGateway = (await fromTask(18_192)) ?? ''
    assert.match(ownGateway, gateway, "a client in the task's own subnet")
    assert.match(
      (await fromTask(18_191)) ?? '',
      /^10\.91\.[12]\.(?!1$)\d+$/,
      'a client in another one',
    )

    const hide = ['--label-add', 'mesh.ingress.18192.client-address=hide']
    await ok(first, 'service', 'update', '-d', ...hide, 'peer-many')
    await waitForSource(fixture, 18_192, ownGateway)
    await waitForMode(fixture, 18_192, 'hidden')

    await runOn(first, 'nft', 'delete', 'table', 'ip', 'mesh_return')
    await runOn(first, 'ip', 'rule', 'delete', 'pref', '80')
    await runOn(first, 'sysctl', '-w', 'net.ipv4.conf.all.src_valid_mark=1')
    await waitForSource(fixture, 18_191, fixture.outside.address)

    await removeAndWait(fixture, ...services.map(({ name }) => name))
    await ok(first, 'network', 'rm', 'peer-a', 'peer-b', 'peer-0')
  },
}

export const clientAddressScenarios: readonly Scenario[] = [keepsAddress]
