// Traffic between tasks: reachability, isolation, virtual IPs, and the networks of a node.
import { listRuleset } from '#test/support/namespaces.ts'
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { waitFor } from '#test/support/eventually.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  killTask,
  placedTasksOf,
  removeAndWait,
  waitForSingleTask,
  waitForStatus,
  type Scenario,
} from '../engines/scenario-context.ts'
import {
  createOverlay,
  echoTasks,
  on,
  onHost,
  openFlow,
  removeAll,
  sh,
  startEcho,
  vipOf,
  waitForOutput,
  type EchoTask,
} from './echo-service.ts'

type Three = [EchoTask, EchoTask, EchoTask]

const outside = '198.18.80.4'
const spread = ['--replicas-max-per-node', '1']

const noWait = '--label=mesh.wait=false'

const hostnames = (tasks: readonly EchoTask[]) => tasks.map(({ hostname }) => hostname).sort()

const httpd = (port: number) => ['busybox', 'httpd', '-f', '-p', String(port)]

/** Returns those of `addresses` that respond to a ping or accept a connection on port 7. */
function reachableFrom(task: EchoTask, addresses: readonly string[]): Promise<string> {
  const probes = addresses.map(
    (to) => `{ ping -c1 -W1 ${to} || tcp ${to} 7 1; } >/dev/null 2>&1 && echo ${to} &`,
  )
  return sh(task, `${probes.join('\n')}\nwait`)
}

/** These scenarios use the subnets 10.71.x.0/24 and the ports 187xx. */
export const trafficScenarios: readonly Scenario[] = [
  {
    name: 'tasks reach each other and their VIP from their own address, and no other network',
    async run(fixture) {
      const [first, second] = fixture.machines
      await createOverlay(fixture, 'reach-a', '--subnet', '10.71.1.0/24')
      await createOverlay(fixture, 'reach-b', '--subnet', '10.71.2.0/24')
      await createOverlay(fixture, 'reach-0', '--subnet', '10.71.3.0/24', '--internal')
      const twoNetworks = ['--network', 'reach-0', '--network', 'reach-b', '-p', '18701:7']
      const internal = ['--network', 'reach-0', '-p', '18702:7']
      const [tasks, [other], [closed]] = (await Promise.all([
        startEcho(fixture, 'reach', 3, ['--network', 'reach-a', ...spread]),
        startEcho(fixture, 'reach-other', 1, [...twoNetworks, ...on(second)]),
        startEcho(fixture, 'reach-closed', 1, [...internal, ...on(first)]),
      ])) as [Three, [EchoTask], [EchoTask]]
      const vip = await vipOf(fixture, 'reach')

      const checks = tasks.map(async (from, at) => {
        const to = tasks[(at + 1) % 3] as EchoTask
        const response = `${to.hostname} ${from.address}`
        await waitForOutput(from, `tcp ${to.address}`, response)
        await waitForOutput(from, `udp ${to.address}`, response)
        const pings = `ping -c1 -s 1472 ${to.address} && ping -c1 -s 4000 ${vip}`
        await waitForOutput(from, `{ ${pings}; } >/dev/null && cat /sys/class/net/*0/mtu`, '1500')
        // Round robin reaches each task once. A task that gets its own call sees the gateway.
        const balanced = tasks.map(
          (each) => `${each.hostname} ${each === from ? '10.71.1.1' : from.address}`,
        )
        const script = `for n in 1 2 3; do tcp ${vip}; done | sort`
        await waitForOutput(from, script, balanced.sort().join('\n'))
      })
      await Promise.all(checks)
      await waitFor('the packets are counted', async () => {
        const metrics = await new SwarmApi(first.daemon.socketPath).call('GET', '/metrics')
        return /^meshd_network_sent_packets_total\{network="reach-a"\} [1-9]/m.test(metrics)
      })

      assert.match(other.address, /^10\.71\.2\./, 'eth0 has the default route')
      const members = [vip, ...tasks.map(({ address }) => address)]
      assert.equal(await reachableFrom(other, [...members, outside]), outside)
      const beyond = [outside, first.daemon.address, other.address, ...members]
      assert.equal(await reachableFrom(closed, beyond), '')
      assert.equal(await sh(closed, 'tcp 10.71.3.1 18701 1 2>/dev/null; true'), '')
      assert.match(await sh(closed, 'tcp reach-other'), /^\w+ 10\.71\.3\.\d+$/)
      // conntrack keeps only flows that the firewall has accepted.
      for (const source of ['10.71.1.200', '0.0.0.0']) {
        await sh(closed, `echo | socat -u - UDP:10.71.3.1:53,ip-transparent,bind=${source}:5399`)
      }
      const queries = await onHost(first, 'conntrack -L -p udp --orig-port-src 5399')
      assert.match(queries, /^udp .* src=10\.71\.3\.\d+ dst=10\.71\.3\.1 /)
      assert.doesNotMatch(queries, /10\.71\.1\.200/, "a query from another network's address")

      // The default route of the internal task leads to the bridge of its published port.
      const ownAddresses = (await sh(closed, 'ip -4 -o addr')).match(/(?<=eth\d +inet )[\d.]+/g)
      assert.equal(ownAddresses?.length, 2)
      const unused = closed.address.replace(/\d+$/, (last) => (last === '200' ? '201' : '200'))
      for (const source of [...ownAddresses, unused]) {
        for (const to of [outside, first.daemon.address]) {
          await sh(closed, `echo | socat -u - UDP:${to}:9,ip-transparent,bind=${source}:5398`)
        }
      }
      assert.equal(await onHost(first, 'conntrack -L -p udp --orig-port-src 5398'), '')
      const probes = [2377, 4789, 7946].map(
        (port) =>
          `socat -u /dev/null TCP:${second.daemon.address}:${port},connect-timeout=2 && echo ${port} &`,
      )
      assert.equal(await sh(other, `exec 2>/dev/null\n${probes.join('\n')}\nwait`), '2377')
      const fromDocker0 = `for port in 2377 4789 7946; do nc -w 1 ${second.daemon.address} $port -e true && echo $port & done; wait`
      const reached = await second.engine?.docker('run', '--rm', 'busybox', 'sh', '-c', fromDocker0)
      assert.equal(reached?.trim(), '2377')

      for (const [port, task] of [[18_701, other] as const, [18_702, closed] as const]) {
        await waitFor(`port ${port} reaches its task`, async () => {
          const socket = await fixture.connect(first, port)
          const [data] = await once(socket, 'data', { signal: AbortSignal.timeout(5000) })
          socket.destroy()
          return String(data).startsWith(task.hostname)
        })
      }

      // The engine has no address to give on a network that is not attachable.
      const run = second.engine?.docker('run', '--rm', '--network', 'reach-a', 'busybox', 'true')
      await assert.rejects(run as Promise<string>, /no available IPv4 addresses/)

      const networks = ['reach-a', 'reach-b', 'reach-0']
      await removeAll(fixture, ['reach', 'reach-other', 'reach-closed'], networks)
      await waitFor('the bridges, routes and rules are gone', async () => {
        return !/10\.71\.[123]\./.test(
          await onHost(second, `ip route show table all; ip rule; ${listRuleset}`),
        )
      })
    },
  },
  {
    name: 'a rolling update fails no connection to the VIP, although new tasks listen late',
    async run(fixture) {
      const [first] = fixture.machines
      await createOverlay(fixture, 'roll', '--subnet', '10.71.4.0/24')
      const flags = ['--network', 'roll', '--env', 'DELAY=1', '--label', 'mesh.drain=2s']
      const [before, [client]] = (await Promise.all([
        startEcho(fixture, 'roll', 2, [...flags, ...spread]),
        startEcho(fixture, 'roll-client', 1, ['--network', 'roll']),
      ])) as [EchoTask[], [EchoTask]]
      const both = 'for n in 1 2; do tcp roll; done | cut -d" " -f1 | sort'
      await waitForOutput(client, both, hostnames(before).join('\n'))

      const loop = 'until [ -e /tmp/stop ]; do echo "$(tcp roll 2>&1)"; sleep 0.03; done >/tmp/log'
      await client.machine.engine?.docker('exec', '-d', client.containerId, 'sh', '-c', loop)
      await ok(first, 'service', 'update', '--force', 'roll')
      const after = await echoTasks(fixture, 'roll', 2)
      const responders = 'sed "s/ 10.71.4.[0-9]*$//" /tmp/log | sort -u'
      await waitForOutput(client, responders, hostnames([...before, ...after]).join('\n'))
      await removeAll(fixture, ['roll', 'roll-client'], ['roll'])
    },
  },
  {
    name: "connections from both nodes wait through the restart of a service's only task",
    async run(fixture) {
      const [first, second] = fixture.machines
      await createOverlay(fixture, 'pause')
      const [[old], ...callers] = (await Promise.all([
        startEcho(fixture, 'pause', 1, ['--network=pause', '--env=DELAY=2', ...on(first)]),
        startEcho(fixture, 'pause-near', 1, ['--network=pause', ...on(first)]),
        startEcho(fixture, 'pause-far', 1, ['--network=pause', ...on(second)]),
      ])) as [[EchoTask], [EchoTask], [EchoTask]]
      const clients = callers.flat()
      const loop =
        'until [ -e /tmp/stop ]; do echo "$(tcp pause 7 60 2>&1)"; sleep 0.1; done >/tmp/log'
      const responders = 'cut -d" " -f1 /tmp/log | sort -u'
      for (const client of clients) {
        await waitForOutput(client, 'tcp pause', `${old.hostname} ${client.address}`)
        await client.machine.engine?.docker('exec', '-d', client.containerId, 'sh', '-c', loop)
        await waitForOutput(client, responders, old.hostname)
      }

      await ok(first, 'service', 'update', '--force', 'pause')
      const both = hostnames([old, ...(await echoTasks(fixture, 'pause', 1))]).join('\n')
      for (const client of clients) await waitForOutput(client, responders, both)
      await removeAll(fixture, ['pause', 'pause-near', 'pause-far'], ['pause'])
    },
  },
  {
    name: "with mesh.prefer=local, a VIP stays on the caller's node, and an update fails no connection",
    longReason: 'rule-tested-in-ci',
    async run(fixture) {
      const [first] = fixture.machines
      await createOverlay(fixture, 'near', '--subnet', '10.71.9.0/24')
      const labels = ['--label', 'mesh.prefer=local', '--label', 'mesh.drain=2s']
      const placement = [...spread, '--constraint', 'node.hostname!=n3']
      const [before, [client]] = (await Promise.all([
        startEcho(fixture, 'near', 2, ['--network', 'near', ...labels, ...placement]),
        startEcho(fixture, 'near-client', 1, ['--network', 'near', ...on(first)]),
      ])) as [EchoTask[], [EchoTask]]
      const localOf = (tasks: readonly EchoTask[]): string =>
        tasks.find(({ machine }) => machine === first)?.hostname ?? assert.fail()
      const distinct = 'cut -d" " -f1 | sort -u'
      const fourCalls = `for n in 1 2 3 4; do tcp near; done | ${distinct}`
      await waitForOutput(client, fourCalls, localOf(before))

      const loop = 'until [ -e /tmp/stop ]; do echo "$(tcp near 2>&1)"; sleep 0.03; done >/tmp/log'
      await client.machine.engine?.docker('exec', '-d', client.containerId, 'sh', '-c', loop)
      const latest = `tail -n 4 /tmp/log | ${distinct}`
      await waitForOutput(client, latest, localOf(before))
      await ok(first, 'service', 'update', '--force', 'near')
      await waitForOutput(client, latest, localOf(await echoTasks(fixture, 'near', 2)))
      const lines = new Set((await sh(client, 'touch /tmp/stop; cat /tmp/log')).split('\n'))
      // The old local task, a task on the other node while that is replaced, and the new local one.
      assert.ok(lines.size >= 3, [...lines].join('\n'))
      for (const line of lines) assert.match(line, /^\w{12} 10\.71\.9\.\d+$/)
      await removeAll(fixture, ['near', 'near-client'], ['near'])
    },
  },
  {
    name: "a removed service's client keeps its connection beside a successor, and sees the close",
    longReason: 'rule-tested-in-ci',
    async run(fixture) {
      const [first, second] = fixture.machines
      await createOverlay(fixture, 'again')
      const flags = ['--network=again', '--label=mesh.callers=again-client', ...on(first)]
      const [[old], [client]] = (await Promise.all([
        startEcho(fixture, 'again', 1, [...flags, '--label=mesh.drain=5m']),
        startEcho(fixture, 'again-client', 1, ['--network=again', ...on(second)]),
      ])) as [[EchoTask], [EchoTask]]
      const vip = await vipOf(fixture, 'again')
      await waitForOutput(client, 'tcp again', `${old.hostname} ${client.address}`)
      const expectEcho = await openFlow(client, 'again')

      await ok(first, 'service', 'rm', 'again')
      await waitForOutput(client, `tcp ${vip} 7 1 2>&1 | grep -o refused`, 'refused')
      await expectEcho()
      const [successor] = (await startEcho(fixture, 'again', 1, flags)) as [EchoTask]
      await waitForOutput(client, `tcp ${vip}`, `${successor.hostname} ${client.address}`)
      await expectEcho()

      // The client stops sending, so that only the server's close can end its connection.
      await sh(client, ': >/tmp/in')
      await killTask(old)
      await waitForOutput(client, `netstat -tn | grep '${vip}:7 .*ESTABLISHED' | wc -l`, '0')
      await removeAll(fixture, ['again', 'again-client'], ['again'])
    },
  },
  {
    name: 'a UDP flow moves off a dead task, and a VIP without tasks refuses connections',
    async run(fixture) {
      await createOverlay(fixture, 'flow', '--subnet', '10.71.5.0/24')
      const [tasks, [client]] = (await Promise.all([
        startEcho(fixture, 'flow', 2, ['--network=flow', '--restart-condition=none', noWait]),
        startEcho(fixture, 'flow-client', 1, ['--network', 'flow']),
      ])) as [EchoTask[], [EchoTask]]
      const vip = await vipOf(fixture, 'flow')
      const used = await sh(client, `until udp ${vip} 2>/dev/null | grep .; do sleep 0.1; done`)
      const [dead, live] = (
        used.startsWith(tasks[0]?.hostname ?? '') ? tasks : tasks.toReversed()
      ) as Three
      await killTask(dead)
      // Each attempt refreshes the flow's conntrack entry, so it does not expire by itself.
      await waitForOutput(client, `udp ${vip}`, `${live.hostname} ${client.address}`)
      await killTask(live)
      await waitForOutput(client, `tcp ${vip} 7 1 2>&1 | grep -o refused`, 'refused')
      await removeAll(fixture, ['flow', 'flow-client'], ['flow'])
    },
  },
  {
    name: "tasks join the host's and the engine's own networks, and a clash with one is explained",
    async run(fixture) {
      const [, second] = fixture.machines
      await createOverlay(fixture, 'clash', '--subnet', '10.71.6.0/24')
      await second.engine?.docker('network', 'create', '--subnet', '10.71.7.0/24', 'clash')
      const noRestart = ['--restart-condition', 'none', ...on(second)]
      await Promise.all([
        createService(fixture, 'clash', ['--network', 'clash', ...noRestart]),
        createService(fixture, 'on-host', ['--network', 'host', ...noRestart], httpd(18_703)),
        createService(
          fixture,
          'on-bridge',
          ['--network', 'bridge', '-p', '18704:80', ...noRestart],
          httpd(80),
        ),
      ])
      await waitForStatus(
        fixture,
        'clash',
        /rejected.*network clash: .*local network of the same name/,
      )
      for (const port of [18_703, 18_704]) {
        await waitFor(`port ${port} responds`, async () => {
          return (await fixture.get(second, port)).status === 404
        })
      }
      assert.match(
        await sh(await waitForSingleTask(fixture, 'on-bridge'), 'ip addr'),
        /198\.18\.82\./,
      )
      assert.equal((await placedTasksOf(fixture, 'on-host')).length, 1)
      await removeAndWait(fixture, 'on-host', 'on-bridge')
      await removeAll(fixture, ['clash'], ['clash'])
      await second.engine?.docker('network', 'rm', 'clash')
    },
  },
]
