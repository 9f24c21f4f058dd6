// Overlay networks while daemons, engines and rules fail.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { joinLine, waitUntilUp } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { ok } from '#test/support/meshctl.ts'
import { nodeStateOf, waitForRole, type Scenario } from '../engines/scenario-context.ts'
import {
  createOverlay,
  echoTasks,
  on,
  onHost,
  openFlow,
  removeAll,
  sh,
  startEcho,
  waitForOutput,
  type EchoTask,
} from './echo-service.ts'

/** A client on the second machine, and the service `<name>` that it calls on the third. */
interface Pair extends AsyncDisposable {
  readonly client: EchoTask
  readonly server: EchoTask
  /** Waits until the client reaches the server by its name and VIP. */
  waitForCall(): Promise<void>
}

async function startPair(fixture: EngineFixture, name: string, ...flags: string[]): Promise<Pair> {
  const [, second, third] = fixture.machines
  await createOverlay(fixture, name, ...flags)
  const shared = ['--network', name, '--restart-delay', '500ms']
  const [[server], [client]] = (await Promise.all([
    startEcho(fixture, name, 1, [...shared, ...on(third)]),
    startEcho(fixture, `${name}-client`, 1, [...shared, ...on(second)]),
  ])) as [[EchoTask], [EchoTask]]
  const waitForCall = () =>
    waitForOutput(client, `timeout 3 tcp ${name}`, `${server.hostname} ${client.address}`)
  await waitForCall()
  const remove = () => removeAll(fixture, [name, `${name}-client`], [name])
  return { client, server, waitForCall, [Symbol.asyncDispose]: remove }
}

/** Calls a service continuously. The returned function ends that, and lists the distinct results. */
async function startCalls(client: EchoTask, service: string): Promise<() => Promise<string>> {
  const loop = `until [ -e /tmp/stop ]; do echo "$(tcp ${service} 2>&1)"; sleep 0.05; done >/tmp/log`
  await client.machine.engine?.docker('exec', '-d', client.containerId, 'sh', '-c', loop)
  return () => sh(client, 'touch /tmp/stop; sort -u /tmp/log')
}

/** Starts a task on each of a machine's two task bridges, and returns their addresses there. */
async function startOnTaskBridges(fixture: EngineFixture, machine: Machine): Promise<string[]> {
  await createOverlay(fixture, 'inside', '--internal')
  const tasks = await Promise.all([
    startEcho(fixture, 'bridged', 1, on(machine)),
    startEcho(fixture, 'bridged-inside', 1, [...on(machine), '--network=inside', '--publish=7']),
  ])

  const format = '{{range $name, $it := .NetworkSettings.Networks}}{{$name}}={{.IPAddress}} {{end}}'
  const addresses = tasks.flat().map(async ({ containerId, hostname }) => {
    const networks = (await machine.engine?.docker('inspect', '-f', format, containerId)) ?? ''
    const address = /meshd-\S+=(\S+)/.exec(networks)?.[1] ?? assert.fail(networks)
    const answer = await onHost(machine, `socat -t 20 - TCP:${address}:7 </dev/null`)
    assert.ok(answer.startsWith(hostname), 'the node itself reaches the task')
    return address
  })
  return Promise.all(addresses)
}

/** Waits until the restarted daemon of a machine has replaced its nftables table. */
async function restartDaemon(machine: Machine): Promise<void> {
  const handle = () => onHost(machine, 'nft --handle list table ip mesh | grep ^table')
  const before = await handle()
  machine.daemon.start()
  await waitFor('the rules are rewritten', async () => (await handle()) !== before)
  await waitUntilUp(machine.daemon)
}

const waitForNodes = (fixture: EngineFixture): Promise<void> =>
  waitFor('all nodes are ready', async () => {
    const states = await Promise.all(fixture.machines.map(({ name }) => nodeStateOf(fixture, name)))
    return states.every((state) => state === 'ready')
  })

const dataDirOf = ({ daemon }: Machine): string => join(daemon.options.dir, 'data')

/** Each of these needs the cluster for itself. */
export const repairScenarios: readonly Scenario[] = [
  {
    name: 'a deleted route, policy rule or bridge and a changed sysctl are repaired',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const [, second] = fixture.machines
      await using pair = await startPair(fixture, 'drift')
      const format = '{{index .Options "com.docker.network.bridge.name"}}'
      const bridge = await second.engine?.docker('network', 'inspect', '-f', format, 'drift')
      const sysctl = `/proc/sys/net/ipv4/conf/${bridge}/src_valid_mark`
      const listing = `ip rule | grep ${bridge}; ip route show table 7947 dev ${bridge}; cat ${sysctl}`
      const state = () => onHost(second, `(${listing}) || true`)
      const before = await state()
      for (const change of [
        `ip route flush table 7947 dev ${bridge}`,
        `ip rule delete iif ${bridge}`,
        `echo 0 >${sysctl}`,
        `ip link delete ${bridge}`,
      ]) {
        await onHost(second, change)
        await waitFor(`${change} is undone`, async () => (await state()) === before)
      }
      await pair.waitForCall()
    },
  },
  {
    name: 'a pruned network is created again, with the address range of its node',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const [first] = fixture.machines
      const docker = (...args: string[]) => first.engine?.docker(...args) ?? Promise.resolve('')
      await using pair = await startPair(fixture, 'pruned', '--attachable')
      const range = ['network', 'inspect', '-f', '{{(index .IPAM.Config 0).IPRange}}', 'pruned']
      await waitFor('it has a range', async () => !(await docker(...range)).endsWith('/32'))
      assert.match(await docker('network', 'prune', '--force'), /^pruned$/m)
      await waitFor('a container reaches a remote task', async () => {
        const call = ['run', '--rm', '--network', 'pruned', 'test/echo', 'tcp', pair.server.address]
        return (await docker(...call, '7', '3')).startsWith(pair.server.hostname)
      })
    },
  },
  {
    name: 'VIPs and names work without br_netfilter, and behind a firewall that drops input',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const [, second] = fixture.machines
      const setFilter = (value: string) =>
        onHost(
          second,
          `cd /proc/sys/net/bridge; cat *-iptables; echo ${value} | tee *-iptables >&2`,
        )
      const before = await setFilter('0')
      await onHost(second, 'iptables -A INPUT -i mb-+ -j DROP')
      try {
        await createOverlay(fixture, 'plain', '--subnet', '10.71.8.0/24')
        const flags = ['--network', 'plain', ...on(second)]
        const [one, two] = (await startEcho(fixture, 'plain', 2, flags)) as [EchoTask, EchoTask]
        const both = [`${one.hostname} 10.71.8.1`, `${two.hostname} ${one.address}`]
        await waitForOutput(
          one,
          'for n in 1 2; do tcp plain 7 3; done | sort',
          both.sort().join('\n'),
        )
        await removeAll(fixture, ['plain'], ['plain'])
      } finally {
        await onHost(second, 'iptables -D INPUT -i mb-+ -j DROP')
        await setFilter(before)
      }
    },
  },
  {
    name: 'traffic and names continue without quorum, in restarts of daemons and an ingress, and after deleted rules and devices',
    async run(fixture) {
      const [first, second, third] = fixture.machines
      await using pair = await startPair(fixture, 'quorum')
      const { client, server } = pair
      const expectEcho = await openFlow(client, 'quorum')
      const stopCalls = await startCalls(client, 'quorum')
      await Promise.all(fixture.machines.map(({ daemon }) => daemon.killDaemon()))
      await expectEcho()
      await restartDaemon(second)
      await expectEcho()
      await pair.waitForCall()
      assert.equal(await stopCalls(), `${server.hostname} ${client.address}`)
      first.daemon.start()
      await Promise.all([waitUntilUp(first.daemon), restartDaemon(third)])
      await waitForNodes(fixture)
      await expectEcho()

      const ingressPid = await readFile(join(dataDirOf(third), 'ingress.pid'), 'utf8')
      process.kill(Number(ingressPid), 'SIGKILL')
      await expectEcho()

      const taps = "$(ip -o link | grep -o 'mt-[a-z0-9]*')"
      await Promise.all([
        onHost(second, 'nft flush table ip mesh; nft delete table bridge mesh'),
        onHost(third, `for tap in ${taps}; do ip link delete $tap; done`),
      ])
      await pair.waitForCall()
      await waitForNodes(fixture)
    },
  },
  {
    name: 'a daemon that stops takes its tasks out of the VIP, and waits for their connections',
    longReason: 'variant-in-ci',
    async run(fixture) {
      const [first, , { daemon }] = fixture.machines
      await createOverlay(fixture, 'halt')
      const flags = ['--network=halt', '--label=mesh.drain=60s', '--replicas-max-per-node=1']
      const [[staying, leaving], [client]] = (await Promise.all([
        startEcho(fixture, 'halt', 2, [...flags, `--constraint=node.hostname!=${first.name}`]),
        startEcho(fixture, 'halt-client', 1, ['--network=halt', ...on(first)]),
      ])) as [[EchoTask, EchoTask], [EchoTask]]
      const responders = 'for n in 1 2 3 4; do tcp halt; done | cut -d" " -f1 | sort -u'
      const both = [staying.hostname, leaving.hostname].sort().join('\n')
      await waitForOutput(client, responders, both)
      const expectEcho = await openFlow(client, leaving.address)
      const stopCalls = await startCalls(client, 'halt')
      const exited = daemon.exited()
      process.kill(daemon.pid, 'SIGTERM')
      await waitForOutput(client, responders, staying.hostname)
      await expectEcho()
      assert.ok(daemon.isRunning)
      await sh(
        client,
        `cd /proc; kill $(grep -ls '[T]CP:${leaving.address}' [0-9]*/cmdline | cut -d/ -f1)`,
      )
      await exited
      assert.equal((await stopCalls()).replaceAll(` ${client.address}`, ''), both)
      daemon.start()
      await waitForOutput(client, responders, both)
      await waitForNodes(fixture)
      await removeAll(fixture, ['halt', 'halt-client'], ['halt'])
    },
  },
  {
    name: 'a flushed ruleset, an engine restart and a reboot are repaired',
    async run(fixture) {
      const [, second] = fixture.machines
      await using pair = await startPair(fixture, 'reboot')
      const bridged = await startOnTaskBridges(fixture, second)
      await onHost(second, 'nft flush ruleset')
      await pair.waitForCall()
      const calls = bridged.map((address) => `(tcp ${address} 7 1 2>/dev/null || echo closed) &`)
      assert.equal(await sh(pair.client, `${calls.join(' ')} wait`), 'closed\nclosed')
      await removeAll(fixture, ['bridged', 'bridged-inside'], ['inside'])
      await waitForOutput(pair.client, 'ping -c1 -W1 198.18.80.4 >/dev/null && echo out', 'out')

      await second.engine?.crash()
      await second.engine?.restart()
      await pair.waitForCall()

      await fixture.cutPower(second)
      const devices = "$(ip -o link | grep -o ': m[bt]-[a-z0-9]*' | cut -c3-)"
      await onHost(
        second,
        `nft flush ruleset; for each in ${devices}; do ip link delete $each; done`,
      )
      await fixture.powerOn(second)
      await waitFor('a new task reaches the service', async () => {
        const [client] = (await echoTasks(fixture, 'reboot-client', 1)) as [EchoTask]
        return (await sh(client, 'timeout 3 tcp reboot')).startsWith(pair.server.hostname)
      })
      await waitForNodes(fixture)
    },
  },
  {
    name: 'a node that leaves has no bridge, TAP device, route, rule or file left',
    async run(fixture) {
      const [first, , third] = fixture.machines
      await using pair = await startPair(fixture, 'leave', '--attachable')
      assert.equal(pair.server.machine, third)
      const standalone = ['--name', 'leave-alone', '--network', 'leave', 'busybox', 'sleep', '1000']
      await third.engine?.docker('run', '-d', ...standalone)
      const state = () => onHost(third, 'ip -o link; ip route; ip rule; nft list tables')
      assert.match(await state(), /mt-.*table ip mesh/s)
      await ok(first, 'node', 'demote', 'n3')
      await waitForRole(fixture, third, false)
      await ok(third, 'swarm', 'leave')
      await third.daemon.stop()
      assert.doesNotMatch(await state(), /m[bt]-|table \w+ mesh|794[67]/)
      assert.doesNotMatch((await third.engine?.docker('network', 'ls')) ?? '', /leave/)
      assert.equal(existsSync(join(dataDirOf(third), 'resolv')), false)

      await third.engine?.docker('rm', '--force', 'leave-alone')
      await waitFor('the node is removed', async () => {
        return (await first.daemon.meshctl('node', 'rm', 'n3')).code === 0
      })
      third.daemon.start(await joinLine(first.daemon, 'manager'))
      await waitUntilUp(third.daemon)
      await waitForNodes(fixture)
    },
  },
]
