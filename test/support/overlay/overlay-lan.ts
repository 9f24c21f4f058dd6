// Overlay networks without Docker: real bridges, TAP devices and ingress processes in network
// namespaces. The caller takes the place of the daemons.

import assert from 'node:assert/strict'
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { silentLog } from '#mesh/base/log.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { IngressLink } from '#node/ingress-control/ingress-link.ts'
import { ingressArguments } from '#node/ingress-control/ingress-process.ts'
import type { Engine } from '#platform/io/engine.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import { bridgeDevice, bridgeMac, tapDevice } from '#model/network.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import type { ToIngress } from '#wire/ingress-message.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '../eventually.ts'
import { Lan, type LanHost } from '../namespaces.ts'

export const dataPathPort = 4789

export const nodeAddress = (index: number): string => `10.88.0.${index + 1}`

/** The part of a network that its devices depend on. */
type NetworkDevices = Pick<OverlayNetwork, 'id' | 'subnet' | 'gateway'>

/** Runs a shell script in a namespace, and returns its output. */
export function shellIn({ prefix }: LanHost, script: string): string {
  const [file, ...args] = [...prefix, 'sh', '-ec', script]
  return execFileSync(file, args, { encoding: 'utf8', timeout: 60_000 })
}

/** CUBIC is the default of most distributions, but not of every kernel. */
export function useCubic(host: LanHost): void {
  const routes = 'ip route show scope link | cut -d " " -f 1-3'
  shellIn(host, `${routes} | sed 's/.*/route replace & congctl cubic/' | ip -batch -`)
}

/** The parts of a route table that publish `port` for one task of `node`, which listens at `target`. */
export function publishedPort(port: number, node: OverlayNode, target: string) {
  const task = { task: 'server', generation: 1 }
  const listener = {
    protocol: 'tcp' as const,
    port,
    serviceId: 'server',
    serviceName: 'server',
    options: defaultIngressOptions,
    endpoints: [{ ...task, node: node.identity.nodeId, targetPort: port, preferred: true }],
  }
  const localTasks = [{ ...task, draining: false, targets: { [port]: target } }]
  return {
    onNode: { listeners: [listener], localTasks },
    elsewhere: { listeners: [listener], localTasks: [] },
  }
}

/** One machine with its ingress process. */
export class OverlayNode {
  readonly host: LanHost
  readonly address: string
  readonly identity: NodeIdentity
  /** The latest counters of the ingress. */
  counts: IngressCounts | null = null
  /** The engine that the ingress reports. */
  engine = ''
  pid = 0
  readonly #dataDir = mkdtempSync(join(tmpdir(), 'overlay-node-'))
  /** The last message of each kind, for the next ingress. */
  readonly #messages = new Map<string, ToIngress>()
  #child: ChildProcess | null = null
  #link: IngressLink | null = null
  #applied = 0
  #version = 0

  constructor(host: LanHost, address: string, identity: NodeIdentity) {
    this.host = host
    this.address = address
    this.identity = identity
    this.#messages.set('identity', { kind: 'identity', identity })
  }

  async start(engine: Engine, workers: number | null): Promise<void> {
    const dataDir = this.#dataDir
    const flags = ingressArguments({
      dataDir,
      engine,
      workers,
      minWorkers: 256,
      dataPathPort,
      listenAddr: this.address,
      publishAddr: this.address,
      logFormat: 'json',
      logLevel: 'error',
      logName: '',
    })
    const [file = '', ...args] = [...this.host.prefix, process.execPath, ...flags]
    const child = spawn(file, args, { stdio: ['pipe', 'ignore', 'inherit'] })
    this.#child = child
    // An ingress outlives its daemon.
    const kill = (): void => void child.kill('SIGKILL')
    process.once('exit', kill)
    child.once('exit', () => process.off('exit', kill))
    child.stdin.end('serve\n')
    const options = { dataDir, version: productVersion, clock: systemClock, log: silentLog }
    const link = await eventually(
      async () => (await IngressLink.connect(options)) ?? assert.fail('no ingress'),
    )
    this.#link = link
    this.#applied = 0
    this.pid = link.pid
    this.engine = link.engine
    link.setHandler({
      onMessage: (message) => {
        if (message.kind === 'counters') this.counts = message.counts
        if (message.kind === 'applied') this.#applied = message.version
      },
      onClosed: () => {},
    })
    for (const message of this.#messages.values()) link.send(message)
  }

  async kill(): Promise<void> {
    const child = this.#child
    this.#link?.close()
    if (child === null || child.exitCode !== null || child.signalCode !== null) return
    child.kill('SIGKILL')
    await once(child, 'exit')
  }

  send(message: ToIngress): void {
    this.#messages.set(message.kind, message)
    this.#link?.send(message)
  }

  /** Sends both tables, and resolves when every worker uses them. */
  async configure(
    networks: readonly OverlayNetwork[],
    others: readonly OverlayNode[],
    ports: Pick<RouteTable, 'listeners' | 'localTasks' | 'edgeUpstreams'> = {
      listeners: [],
      localTasks: [],
    },
  ): Promise<void> {
    const header = { version: ++this.#version, self: this.identity.nodeId }
    const peers = others.map(({ identity, address }) => ({
      node: identity.nodeId,
      address: `${address}:${dataPathPort}`,
    }))
    this.send({ kind: 'networks', table: { ...header, networks } })
    this.send({ kind: 'routes', table: { ...header, peers, ...ports } })
    await eventually(() => assert.ok(this.#applied >= header.version, 'the tables are applied'))
  }

  /** Creates the bridge of a network, as the engine and the daemon would. */
  addBridge({ id, subnet, gateway }: NetworkDevices): void {
    const bridge = bridgeDevice(id)
    shellIn(
      this.host,
      `ip link add ${bridge} address ${bridgeMac} up type bridge
       ip addr add ${gateway}/${subnet.split('/')[1]} dev ${bridge}
       cd /proc/sys/net/ipv4
       echo 1 > ip_forward; echo 0 > conf/all/send_redirects; echo 0 > conf/${bridge}/send_redirects`,
    )
  }

  addTap({ id }: NetworkDevices): void {
    shellIn(
      this.host,
      `ip tuntap add ${tapDevice(id)} mode tap multi_queue vnet_hdr
       ip link set ${tapDevice(id)} master ${bridgeDevice(id)} up`,
    )
  }

  /** Joins the network's bridge to that of another node by plain VXLAN, as Swarm does. */
  addVxlan({ id }: NetworkDevices, other: OverlayNode): void {
    const vxlan = `type vxlan id 1 dstport 4789 remote ${other.address}`
    shellIn(this.host, `ip link add vx0 master ${bridgeDevice(id)} mtu 1450 up ${vxlan}`)
  }

  /** The number of queues that are attached to a network's TAP device. */
  tapQueues({ id }: NetworkDevices): number {
    return Number(
      /numqueues (\d+)/.exec(shellIn(this.host, `ip -d link show ${tapDevice(id)}`))?.[1],
    )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill()
    rmSync(this.#dataDir, { recursive: true, force: true })
  }
}

/** Members of one cluster on one LAN, at 10.88.0.1 and up. Their ingresses are not started. */
export class OverlayLan implements AsyncDisposable {
  readonly cluster: TestCluster
  readonly lan: Lan
  readonly nodes: readonly OverlayNode[]
  #containers = 0

  private constructor(cluster: TestCluster, lan: Lan, nodes: readonly OverlayNode[]) {
    this.cluster = cluster
    this.lan = lan
    this.nodes = nodes
  }

  static create(label: string, size: number): Promise<OverlayLan> {
    const addresses = Array.from({ length: size }, (_, at) => [nodeAddress(at)])
    return OverlayLan.on(new Lan(label, addresses))
  }

  /** Uses a LAN whose hosts have the addresses of `nodeAddress`. */
  static async on(lan: Lan): Promise<OverlayLan> {
    const cluster = new TestCluster()
    const nodes: OverlayNode[] = []
    for (const [at, host] of lan.hosts.entries()) {
      nodes.push(new OverlayNode(host, nodeAddress(at), await cluster.member()))
    }
    return new OverlayLan(cluster, lan, nodes)
  }

  /** Limits the rate towards each node in the switch, such as `100mbit`, with a queue of 20 ms. */
  shape(rate: string): Disposable {
    const tc = (action: string, qdisc = ''): void => {
      const ports = this.nodes.map((_, at) => `port${at + 2}`)
      for (const port of ports) {
        shellIn(this.lan.wire, `tc qdisc ${action} dev ${port} root ${qdisc}`)
      }
    }
    tc('add', `tbf rate ${rate} burst 32kb latency 20ms`)
    return { [Symbol.dispose]: () => tc('del') }
  }

  /** Creates a namespace with one address on a node's bridge. */
  addContainer(node: OverlayNode, network: NetworkDevices, address: string): LanHost {
    const port = `veth${++this.#containers}`
    const container = this.lan.addNamespace(`${node.host.name}-${port}`)
    shellIn(
      node.host,
      `ip link add ${port} master ${bridgeDevice(network.id)} up type veth peer name eth0 netns ${container.name}`,
    )
    shellIn(
      container,
      `ip addr add ${address}/${network.subnet.split('/')[1]} dev eth0; ip link set eth0 up`,
    )
    return container
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.nodes) await node[Symbol.asyncDispose]()
    this.lan[Symbol.dispose]()
  }
}
