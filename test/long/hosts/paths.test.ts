// Real daemons on paths with faults: two address families, a small MTU without ICMP, and heavy loss.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  DaemonCluster,
  joinLine,
  runProgram,
  waitUntilUp,
  type Daemon,
} from '#test/support/daemon.ts'
import { expectFindings } from '#test/support/doctor.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok, outputOf } from '#test/support/meshctl.ts'
import { Lan, namespacesUnavailable, type LanHost } from '#test/support/namespaces.ts'
import { NatRouter } from '#test/support/nat-router.ts'

const net = '198.18.87'
const relayed = 'from n1 directly, from n2 through n1'
const skip = namespacesUnavailable('nft', 'conntrack', 'ss', 'curl') ?? false

const sh = ({ prefix }: LanHost, script: string): Promise<string> =>
  outputOf(runProgram('env', [...prefix, 'sh', '-ec', script]))

const addRule = (host: LanHost, rule: string): Promise<string> =>
  sh(host, `nft 'table inet fault { chain in { type filter hook input priority 0; ${rule}; }; }'`)

const request = (host: LanHost): Promise<string> =>
  sh(host, `curl -fsS -m 3 --noproxy '*' -H "X-Padding: $(seq -s , 1000)" http://127.0.0.1:8080`)

function createService(manager: Daemon, node: string): Promise<string> {
  const flags = ['--constraint', `node.hostname==${node}`, '-p', '8080:80']
  return ok(manager, 'service', 'create', '--name', 'web', ...flags, 'meshd/whoami')
}

const pathsTo = (manager: Daemon, node: string): Promise<string> =>
  ok(manager, 'node', 'ls', '--filter', `name=${node}`, '--format', '{{.Paths}}')

/** Returns the MSS of the connections of a host to the ports of the first node. */
async function segmentSizes(host: LanHost): Promise<number[]> {
  const sockets = await sh(
    host,
    `ss -tniH state established dst ${net}.1 '( dport 4789 or dport 7946 )'`,
  )
  return [...sockets.matchAll(/ mss:(\d+)/g)].map(([, bytes]) => Number(bytes))
}

function setUp(scope: AsyncDisposableStack, label: string, count: number) {
  const addresses = Array.from({ length: count }, (_, at) => [`${net}.${at + 1}`])
  const lan = scope.use(new Lan(label, addresses))
  const cluster = scope.use(new DaemonCluster(net, { flags: ['--listen-addr', '0.0.0.0'] }))
  return { lan, cluster, hosts: lan.hosts as readonly [LanHost, LanHost, LanHost] }
}

test('a node with both families relays between IPv4 and IPv6', { skip }, async () => {
  await using scope = new AsyncDisposableStack()
  const { lan, cluster, hosts } = setUp(scope, 'families', 3)
  await sh(hosts[0], 'ip addr add fd00:60::1/64 dev eth0 nodad')
  lan.useOnlyIpv6(2)
  const manager = await cluster.startNode('manager', { prefix: hosts[0].prefix })
  await cluster.startNode('worker', { prefix: hosts[2].prefix })
  const line = await joinLine(manager, 'worker')
  const worker = cluster.add({ prefix: hosts[1].prefix })
  worker.start(line)
  await worker.exited()
  assert.match(worker.log(), /this machine has no IPv4 route to the manager/)
  worker.start(line.replace(`${net}.1`, '[fd00:60::1]'))
  await waitUntilUp(worker)

  await createService(manager, 'n3')
  await eventually(() => request(hosts[2]))
  await eventually(async () => assert.equal(await pathsTo(manager, 'n3'), relayed))
  await eventually(async () => assert.equal(await pathsTo(manager, 'n1'), ''))
  await expectFindings(manager, [])

  await addRule(hosts[0], 'meta nfproto ipv6 tcp dport 4789 reject with tcp reset')
  await eventually(async () => {
    const { stdout } = await manager.meshctl('doctor', '--verbose')
    assert.match(stdout, /n\d has only IPv\d and n\d only IPv\d, and no node relays/)
  }, 90_000)
})

for (const engine of ['io_uring', 'epoll']) {
  test(
    `a worker behind NAT joins and serves while large packets are lost (${engine})`,
    { skip },
    async () => {
      await using scope = new AsyncDisposableStack()
      const { lan, cluster, hosts } = setUp(scope, 'mtu', 2)
      const [cloud, home] = hosts
      // oxlint-disable-next-line no-new -- Its constructor starts it.
      new NatRouter(lan, 2, { inside: '192.168.1.2', outside: `${net}.20` })
      // Without segmentation offload, the rule sees packets as a real link would.
      for (const host of [cloud, home]) await sh(host, 'ip link set eth0 gso_max_segs 1')
      // One engine loses the packets to the worker, and the other those from it.
      const lossy = engine === 'epoll' ? cloud : home
      await addRule(lossy, 'iifname eth0 meta length gt 1400 drop')
      const manager = await cluster.startNode('manager', { prefix: cloud.prefix })
      const flags = ['--listen-addr', '0.0.0.0', '--ingress-engine', engine]
      await cluster.startNode('worker', { prefix: home.prefix, flags })
      await createService(manager, 'n2')
      await eventually(() => request(cloud))
      await expectFindings(manager, [/^cluster-ports warning: .* smaller MTU .* 1400 arrive/])
      assert.ok(Math.max(...(await segmentSizes(home))) <= 1200)

      if (engine === 'epoll') return
      await sh(lossy, 'nft delete table inet fault')
      await eventually(
        async () => {
          const sizes = await segmentSizes(home)
          assert.ok(sizes.filter((bytes) => bytes > 1400).length >= 2, sizes.join())
        },
        150_000,
        1000,
      )
    },
  )
}

test(
  'a link with 30 % loss gets a detour, and keeps it while the loss lasts',
  { skip },
  async () => {
    await using scope = new AsyncDisposableStack()
    const { cluster, hosts } = setUp(scope, 'loss', 3)
    const manager = await cluster.startNode('manager', { prefix: hosts[0].prefix })
    for (const { prefix } of hosts.slice(1)) await cluster.startNode('worker', { prefix })
    await createService(manager, 'n3')
    await eventually(() => request(hosts[1]))

    await addRule(hosts[1], `ip saddr ${net}.3 numgen random mod 100 < 30 drop`)
    await addRule(hosts[2], `ip saddr ${net}.2 numgen random mod 100 < 30 drop`)
    const hasDetour = async (): Promise<void> => {
      await request(hosts[1])
      assert.equal(await pathsTo(manager, 'n3'), relayed)
    }
    await eventually(hasDetour, 90_000)
    await expectFindings(manager, [
      /^cluster-ports warning: the path between n\d and n\d loses packets/,
    ])
    for (let count = 0; count < 30; count++) await hasDetour()

    for (const host of hosts.slice(1)) await sh(host, 'nft delete table inet fault')
    await eventually(async () => assert.equal(await pathsTo(manager, 'n3'), ''), 180_000, 1000)
  },
)
