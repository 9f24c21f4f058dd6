// Nodes and a client on one Ethernet segment with IPv4 and IPv6, for floating addresses.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { DaemonCluster, sleep, waitUntilUp, type Daemon } from '../daemon.ts'
import { eventually, waitFor } from '../eventually.ts'
import { getOver, type TestResponse } from '../http.ts'
import { lines, ok } from '../meshctl.ts'
import { NamespaceSockets } from '../namespace-sockets.ts'
import { Lan, type LanHost } from '../namespaces.ts'

const block = '198.18.53'
/** Returns the addresses of both families that end in a number. */
export const addressesAt = (number: number): [ipv4: string, ipv6: string] => [
  `${block}.${number}`,
  `fd00:53::${number}`,
]
export const floatingAddresses = addressesAt(50)
export const clientAddresses = addressesAt(9)
const webPort = 8080

/** The result of a period of load. */
export interface ClientResult {
  readonly sent: number
  readonly errors: readonly string[]
  /** By address: the longest time without a successful connection. */
  readonly gapsMs: readonly number[]
}

/** How a client opens connections. */
interface ClientLoad {
  readonly addresses?: readonly string[]
  readonly periodMs?: number
  /** Each connection waits this long before its request, so that some are open at every moment. */
  readonly holdMs?: number
}

/** The first node is the only manager. The service `web` is published on `webPort`. */
export class AddressLan implements AsyncDisposable {
  readonly lan: Lan
  readonly client: NamespaceSockets
  readonly #cluster: DaemonCluster
  readonly #scope = new AsyncDisposableStack()

  private constructor(count: number) {
    const numbers = [...Array.from({ length: count }, (_, at) => at + 1), 9]
    const ipv4 = numbers.map((number) => addressesAt(number).slice(0, 1))
    this.lan = this.#scope.use(new Lan('address', ipv4))
    for (const [at, { name }] of this.lan.hosts.entries()) {
      const [, ipv6] = addressesAt(numbers[at] ?? 0)
      ip(name, 'addr', 'add', `${ipv6}/64`, 'dev', 'eth0', 'nodad')
    }
    this.#cluster = this.#scope.use(new DaemonCluster(block))
    this.client = this.#scope.use(new NamespaceSockets(this.lan.hosts.at(-1)?.prefix ?? []))
  }

  /** @param placement - The flags that place the tasks of `web`. */
  static async start(count: number, placement = ['--mode', 'global']): Promise<AddressLan> {
    await using scope = new AsyncDisposableStack()
    const self = scope.use(new AddressLan(count))
    for (const [at, { prefix }] of self.lan.hosts.slice(0, count).entries()) {
      await self.#cluster.startNode(at === 0 ? 'manager' : 'worker', { prefix })
    }
    const flags = ['--name', 'web', '--publish', `${webPort}:80`, ...placement]
    const label = `mesh.ingress.${webPort}.proxy-protocol=v2`
    await ok(
      self.node(1),
      'service',
      'create',
      '--update-monitor=1s',
      ...flags,
      '--label',
      label,
      'meshd/whoami',
    )
    scope.move()
    return self
  }

  /** The first node has number 1. */
  node(number: number): Daemon {
    return this.#cluster.daemons[number - 1] ?? assert.fail(`there is no node ${number}`)
  }

  host(number: number): LanHost {
    return this.lan.hosts[number - 1] ?? assert.fail(`there is no host ${number}`)
  }

  /** Lists the numbers of the nodes whose kernels have an address. */
  ownersOf(address: string): number[] {
    return this.#cluster.daemons.flatMap((_, at) =>
      ip(this.host(at + 1).name, '-o', 'addr').includes(` ${address}/`) ? at + 1 : [],
    )
  }

  /** Waits until only this node has the addresses. */
  waitForOwner(number: number, addresses: readonly string[] = floatingAddresses): Promise<void> {
    const isOwner = (address: string): boolean => this.ownersOf(address).join() === `${number}`
    return waitFor(`only n${number} has ${addresses.join()}`, () => addresses.every(isOwner))
  }

  /** Moves the floating addresses to a node, as soon as it is a candidate. */
  async moveTo(number: number): Promise<void> {
    const move = (address: string) => ok(this.node(1), 'address', 'move', address, `n${number}`)
    await Promise.all(floatingAddresses.map((it) => eventually(() => move(it), 60_000, 250)))
    await this.waitForOwner(number)
  }

  /** Waits until `count` nodes are candidates for every address. */
  waitForCandidates(count: number): Promise<void> {
    return waitFor(`there are ${count} candidates`, async () => {
      const rows = await lines(this.node(1), 'address', 'ls', '--format', '{{.Candidates}}')
      return rows.every((row) => row.split(',').length === count)
    })
  }

  /** Waits until the first node reaches `count` tasks. Those of the `process` runtime end with their daemon. */
  waitForTasks(count: number): Promise<void> {
    return waitFor(`${count} tasks respond`, async () => {
      const requests = Array.from({ length: 10 }, () => this.request(this.node(1).address))
      return (
        new Set((await Promise.all(requests)).map(({ fields }) => fields['node'])).size === count
      )
    })
  }

  async powerOff(number: number): Promise<void> {
    this.lan.setPlugged(number, false)
    await this.node(number).killNode()
    ip(this.host(number).name, 'addr', 'flush', 'dev', 'eth0', 'dynamic')
  }

  async powerOn(number: number): Promise<void> {
    this.lan.setPlugged(number, true)
    this.node(number).start()
    await waitUntilUp(this.node(number))
  }

  /** Sends one request from the client, on a new connection. */
  async request(host: string, holdMs = 0): Promise<TestResponse> {
    const from = clientAddresses[Number(host.includes(':'))] ?? ''
    const socket = await this.client.connect({ from, host, port: webPort })
    // A client that only waits hears nothing from a node that has given up the address.
    socket.setTimeout(10_000, () => socket.destroy())
    try {
      await sleep(holdMs)
      if (socket.destroyed) throw new Error('the connection was reset')
      const response = await getOver(socket, {})
      assert.equal(response.status, 200)
      return response
    } finally {
      socket.destroy()
    }
  }

  /** Opens connections, without retries, from before `action` until each address has served one after it. */
  async underLoad(action: () => Promise<unknown>, load: ClientLoad = {}): Promise<ClientResult> {
    const { addresses = floatingAddresses, periodMs = 200, holdMs = 0 } = load
    const errors: string[] = []
    const requests: Promise<unknown>[] = []
    const servedAtMs = addresses.map((): number[] => [])
    const timer = setInterval(() => {
      for (const [at, address] of addresses.entries()) {
        const request = this.request(address, holdMs).then(
          () => servedAtMs[at]?.push(performance.now()),
          (error: unknown) => errors.push(`${address}: ${String(error)}`),
        )
        requests.push(request)
      }
    }, periodMs)
    const waitUntilServed = (): Promise<void> => {
      const sinceMs = performance.now() + holdMs
      return waitFor('the client is served', () =>
        servedAtMs.every((times) => (times.at(-1) ?? 0) > sinceMs),
      )
    }
    try {
      await waitUntilServed()
      await action()
      await waitUntilServed()
    } finally {
      clearInterval(timer)
      await Promise.all(requests)
    }
    const gapsMs = servedAtMs.map((times) =>
      Math.max(...times.map((atMs, at) => atMs - (times[at - 1] ?? atMs))),
    )
    return { sent: requests.length, errors, gapsMs }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#scope.disposeAsync()
  }
}

/** Runs `ip` in a namespace, and returns its output. */
export const ip = (namespace: string, ...args: string[]): string =>
  execFileSync('ip', ['-n', namespace, ...args], { encoding: 'utf8', timeout: 10_000 })
