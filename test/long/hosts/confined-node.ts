// A program for `confinement.test.ts`: a confined ingress with a node's real rules and devices, but without
// Docker. It changes the network namespace in which it runs, and prints what it observes as JSON.

import { execFile, execFileSync, spawn } from 'node:child_process'
import { mkdtempSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { nodeId } from '#mesh/base/ids.ts'
import { bridgeDevice, dnsPort, tapDevice } from '#model/network.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import { Firewall } from '#node/network/firewall.ts'
import { runCommand } from '#node/network/host-command.ts'
import { syncLinks } from '#node/network/links.ts'
import { overlayRules } from '#node/network/overlay-rules.ts'
import { ReturnPath } from '#node/network/return-path.ts'
import { isMarkPrivileged } from '#platform/kernel/sockets.ts'
import { supervisorOptions } from '#test/integration/ingress/supervisor-options.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { hasLockedProgram } from '#test/support/hosts/locked-program.ts'
import { networkOf } from '#test/support/overlay/frames.ts'

const user = { uid: 60_800, gid: 60_800, name: null }
const identity = await new TestCluster().member({ node: nodeId('n'.repeat(25)) })
const self = identity.nodeId
const network = networkOf('back', '10.60.0', {})
const bridge = bridgeDevice(network.id)
const tap = tapDevice(network.id)
const shell = (script: string): string => execFileSync('sh', ['-ec', script], { encoding: 'utf8' })

// The default route leads to the client, so only the mark leads to the task. The TAP device is one
// of an earlier daemon.
shell(`
  ip link set lo up; ip netns add client; ip netns add task
  ip link add out type veth peer name eth0 netns client
  ip address add 192.0.2.1/24 dev out; ip link set out up; ip route add default via 192.0.2.2
  ip -n client address add 192.0.2.2/24 dev eth0; ip -n client link set eth0 up
  ip link add ${bridge} up type bridge; ip link add port type veth peer name eth0 netns task
  ip link set port master ${bridge} up
  ip -n task address add 10.60.0.5/24 dev eth0; ip -n task link set eth0 up
  ip -n task route add default via ${network.gateway}
  ip tuntap add dev ${tap} mode tap user 0 multi_queue vnet_hdr`)
const linkOptions = { ownerUid: user.uid, taskBridges: [], isCheck: true, previous: null }
await syncLinks([{ ...network, vips: [] }], runCommand, linkOptions)
const rules = { self, networks: [network], members: [], nameServers: [] }
await new Firewall(runCommand).apply(overlayRules(rules))
await new ReturnPath(runCommand, isMarkPrivileged() ? user.uid : undefined).ensure()
const servers = ['TCP4-LISTEN', 'UDP4-RECVFROM'].map((kind) =>
  spawn(
    'ip',
    ['netns', 'exec', 'task', 'socat', `${kind}:80,fork`, 'SYSTEM:read x; echo $SOCAT_PEERADDR'],
    { stdio: 'ignore' },
  ),
)

const dataDir = mkdtempSync(join(tmpdir(), 'confined-'))
async function start(version: string): Promise<IngressSupervisor> {
  const settings = { listenAddr: '192.0.2.1', publishAddr: '192.0.2.1', dataPathPort: 4789 }
  const started = await IngressSupervisor.start({
    ...supervisorOptions,
    ...settings,
    dataDir,
    user,
    version,
  })
  const task = { task: 'a', generation: 1 }
  const transparent = { ports: [80], subnets: [network.subnet] }
  started.setIdentity(identity)
  started.setNetworks({ version: 1, self, networks: [network] })
  started.setRoutes({
    version: 1,
    self,
    peers: [],
    listeners: (['tcp', 'udp'] as const).map((protocol) => ({
      protocol,
      port: 80,
      serviceId: 'web',
      serviceName: 'web',
      options: defaultIngressOptions,
      endpoints: [{ ...task, node: self, targetPort: 80, preferred: true }],
    })),
    localTasks: [{ ...task, draining: false, targets: { 80: '10.60.0.5:80' }, transparent }],
  })
  return started
}

/** Resolves with the client's address as the task sees it. */
const seenAddress = (protocol: 'TCP4' | 'UDP4'): Promise<string> =>
  eventually(async () => {
    const script = `echo x | ip netns exec client socat -t 2 -T 5 - ${protocol}:192.0.2.1:80`
    const { stdout } = await promisify(execFile)('sh', ['-c', script])
    if (stdout === '') throw new Error(`no response over ${protocol}`)
    return stdout.trim()
  })

const listenerInode = (): string => /ino:\d+/.exec(shell("ss -Hlnte 'sport = 80'"))?.[0] ?? ''

const first = await start('first')
const addresses = [await seenAddress('TCP4'), await seenAddress('UDP4')]
await waitFor('the TAP device is open', () => /numqueues 1/.test(shell(`ip -d link show ${tap}`)))
await waitFor('DNS listens', () => shell(`ss -Hlnu 'sport = ${dnsPort}'`) !== '')
const inode = listenerInode()
await first.stop({ leaveRunning: true })
const second = await start('second')
await waitFor('the old ingress has exited', () => second.predecessorPids.length === 0)
addresses.push(await seenAddress('TCP4'))
const status = readFileSync(`/proc/${second.pid}/status`, 'utf8')
console.log(
  JSON.stringify({
    addresses,
    hasSameSocket: inode !== '' && listenerInode() === inode,
    status: status.match(/^(?:Uid:\s\d+|CapPrm.*|NoNewPrivs.*|Seccomp:.*)/gm),
    isLocked: hasLockedProgram(status),
    hasLandlock: (second.active?.confinement?.landlock ?? 0) > 0,
    engine: second.engine.split(' ')[0],
  }),
)
await second.stop({ leaveRunning: false })
for (const server of servers) server.kill()
