// Routing around overlay networks: that of the host, and a container as a router.
import assert from 'node:assert/strict'
import { text } from 'node:stream/consumers'
import { waitFor } from '#test/support/eventually.ts'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { shellIn } from '#test/support/overlay/overlay-lan.ts'
import type { Scenario } from '../engines/scenario-context.ts'
import {
  createOverlay,
  on,
  onHost,
  removeAll,
  sh,
  startEcho,
  vipOf,
  waitForOutput,
  type EchoTask,
} from './echo-service.ts'

const site = '10.73.0.0/16'
const gateway = '10.73.1.1'

/** Connects from a machine, and returns the response or the error. */
const call = (machine: Machine, target: string): Promise<string> =>
  onHost(machine, `socat -t 20 - TCP:${target},connect-timeout=3 </dev/null 2>&1 || true`)

const expectResponse = (what: string, request: () => Promise<string>, expected: string) =>
  waitFor(what, async () => {
    assert.equal((await request()).trim(), expected)
    return true
  })

export const hostTrafficScenarios: readonly Scenario[] = [
  {
    name: "a subnet inside a route of the host leaves the host's traffic on that route",
    async run(fixture) {
      const { outside, machines } = fixture
      const [, second] = machines
      const { address } = second.daemon
      const outsideHost = { name: 'outside', prefix: outside.prefix }
      // The outside machine has every address of the site, and nothing listens on it.
      shellIn(outsideHost, `ip route add local ${site} dev lo`)
      await onHost(second, `ip route add ${site} via ${outside.address}`)
      await createOverlay(fixture, 'site', '--subnet', '10.73.1.0/24', '--attachable')
      const [[inside], [beside]] = (await Promise.all([
        startEcho(fixture, 'site', 1, ['--network', 'site', '-p', '18731:7', ...on(second)]),
        startEcho(fixture, 'site-beside', 1, ['-p', '18732:7', ...on(second)]),
      ])) as [[EchoTask], [EchoTask]]
      const flags = ['--name', 'site-alone', '-h', 'alone', '--network', 'site', '-p', '18733:7']
      await second.engine?.docker('run', '-d', ...flags, 'test/echo', 'serve')

      const fromOutside = (from: string, port: number) => async () =>
        text((await outside.sockets.connect({ from, host: address, port })).end())
      await Promise.all([
        expectResponse(
          'the ingress reaches the task',
          () => call(second, '127.0.0.1:18731'),
          `${inside.hostname} ${gateway}`,
        ),
        expectResponse(
          'a loopback client reaches the port',
          () => call(second, '127.0.0.1:18733'),
          `alone ${gateway}`,
        ),
        // The gateway has the scope `link`, so an engine without its proxy masquerades as the host.
        expectResponse(
          'the host reaches the port',
          () => call(second, `${address}:18733`),
          `alone ${address}`,
        ),
        expectResponse(
          'a client reaches the port',
          fromOutside(outside.address, 18_733),
          `alone ${outside.address}`,
        ),
      ])

      for (const host of [inside.address, await vipOf(fixture, 'site'), '10.73.1.255']) {
        assert.match(await call(second, `${host}:7`), /refused/, `the outside machine has ${host}`)
      }
      await waitFor("a client with the task's address reaches the other service", async () =>
        (await fromOutside(inside.address, 18_732)()).startsWith(beside.hostname),
      )
      assert.match(await sh(inside, `tcp ${address} 18732`), new RegExp(`^${beside.hostname} `))
      assert.match(await sh(inside, `tcp ${outside.address} 7 2>&1; true`), /refused/)

      await second.engine?.docker('rm', '--force', 'site-alone')
      await removeAll(fixture, ['site', 'site-beside'], ['site'])
      await onHost(second, `ip route delete ${site}`)
      shellIn(outsideHost, `ip route delete local ${site} dev lo`)
    },
  },
  {
    name: 'a container with a fixed address routes for the containers of all nodes',
    needsDockerCli: true,
    longReason: 'variant-in-ci',
    async run(fixture) {
      const [first] = fixture.machines
      const ranges = ['--subnet', '10.74.1.0/24', '--ip-range', '10.74.1.128/25']
      await createOverlay(fixture, 'routed', '--attachable', ...ranges)
      const flags = ['--network', 'routed', '--cap-add', 'NET_ADMIN']
      const clients = await Promise.all(
        fixture.machines.map(async (machine) => {
          const [task] = await startEcho(fixture, `routed-${machine.name}`, 1, [
            ...flags,
            ...on(machine),
          ])
          return task as EchoTask
        }),
      )
      const router = '10.74.1.53'
      const beyond = '203.0.113.9'
      const serve = ['test/echo', 'sh', '-c', `ip address add ${beyond}/32 dev lo; exec serve`]
      const run = (machine: Machine) =>
        machine.daemon.docker(
          'run',
          '-d',
          '--name',
          'router',
          '-h',
          'router',
          '--ip',
          router,
          ...flags,
          ...serve,
        )
      await outputOf(run(first), 'docker run')
      for (const client of clients) {
        await sh(client, `ip route add ${beyond} via ${router}`)
        await waitForOutput(client, `tcp ${beyond} 7 3`, `router ${client.address}`)
        const bulk = `head -c 1000000 /dev/zero | socat -t 20 - TCP:${beyond}:7 | tail -n +2 | wc -c`
        assert.equal(await sh(client, bulk), '1000000')
      }
      assert.match(
        (await run(fixture.machines[1])).stderr,
        /address 10\.74\.1\.53 is already in use/,
      )

      await first.engine?.docker('rm', '--force', 'router')
      await removeAll(
        fixture,
        fixture.machines.map(({ name }) => `routed-${name}`),
        ['routed'],
      )
    },
  },
]
