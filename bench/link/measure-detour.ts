// What a detour costs. Three nodes run real daemons: clients connect to n1, and n2 and n3 each have a
// task. The link between n1 and n3 is cut, so n1 reaches n2 by its tunnel, and n3 through n2.

import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { Engine } from '#platform/io/engine.ts'
import { DaemonCluster, type Daemon } from '#test/support/daemon.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { cpuSeconds } from '#test/support/load/process-cost.ts'
import { LossyLan } from '#test/support/lossy-lan.ts'
import { ok } from '#test/support/meshctl.ts'
import { NamespaceSockets } from '#test/support/namespace-sockets.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'
import { shellIn, useCubic } from '#test/support/overlay/overlay-lan.ts'
import { temporaryPaths } from '../ingress/nginx.ts'
import { pathOf } from '../ingress/programs.ts'
import { bytesOf } from '../ingress/rows.ts'
import { Sandbox } from '../ingress/sandbox.ts'
import { runWrk } from '../ingress/wrk.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from '../result.ts'
import { measurePath, roundTripMs, type Connect } from './round-trips.ts'
import { printProgress, printRound } from '../run-benchmarks.ts'

interface DetourBenchOptions {
  /** Of the CPU time. */
  readonly rounds: number
  readonly seconds: number
  readonly warmSeconds: number
  readonly engines: readonly Engine[]
}

const block = '198.18.88'
const addresses = [1, 2, 3].map((number) => `${block}.${number}`)
const [entry = '', , far = ''] = addresses
/** The published ports of the tasks on n2 and n3. */
const ports = { echo: { direct: 8002, detour: 8003 }, http: { direct: 8012, detour: 8013 } }
const cuts = 3
const attemptPeriodMs = 50
const maxOutageMs = 30_000
/** Between two nodes. Without any delay, a small request would measure only the link's queue. */
const hopRoundTripMs = 20
const downloadSeconds = 10

export async function* measureDetour(options: DetourBenchOptions): AsyncIterable<Result> {
  for (const engine of options.engines) {
    const named = (row: Result): Result => ({ ...row, name: `${engine}: ${row.name}` })
    for await (const row of measureOnLan(engine, options)) yield named(row)
    printProgress(`${engine}: a slow link`)
    yield* (await measureOnSlowLink(engine)).map(named)
  }
}

/** Three nodes, with an echo server on each of the last two. */
class Triangle {
  readonly #hosts: readonly LanHost[]
  readonly #cluster: DaemonCluster
  readonly #sockets: NamespaceSockets

  constructor(hosts: readonly LanHost[], engine: Engine, scope: AsyncDisposableStack) {
    this.#hosts = hosts
    const flags = ['--ingress-engine', engine, '--ingress-workers', '2']
    this.#cluster = scope.use(new DaemonCluster(block, { flags }))
    this.#sockets = scope.use(new NamespaceSockets(this.entryHost.prefix))
  }

  get entryHost(): LanHost {
    return this.#hosts[0] as LanHost
  }

  get #manager(): Daemon {
    return this.#cluster.daemons[0] as Daemon
  }

  async start(): Promise<void> {
    for (const [at, host] of this.#hosts.entries()) {
      useCubic(host)
      await this.#cluster.startNode(at === 0 ? 'manager' : 'worker', { prefix: host.prefix })
    }
    await this.deploy(
      ports.echo,
      `exec ${process.execPath} ${join(import.meta.dirname, 'server.ts')} $PORT`,
    )
    for (const port of Object.values(ports.echo)) await eventually(() => this.echo(port))
  }

  /** Runs a shell script as a task on n2 and on n3. */
  async deploy({ direct, detour }: typeof ports.echo, script: string): Promise<void> {
    for (const [node, port] of Object.entries({ n2: direct, n3: detour })) {
      const flags = [
        '--name',
        `port${port}`,
        '--constraint',
        `node.hostname==${node}`,
        '-p',
        `${port}:80`,
      ]
      const command = ['--no-resolve-image', '--entrypoint', 'sh', 'any', '-c', script]
      await ok(
        this.#manager,
        'service',
        'create',
        '-d',
        '--label',
        'mesh.drain=0s',
        ...flags,
        ...command,
      )
    }
  }

  connectTo(port: number): Connect {
    return () => this.#sockets.connect({ from: entry, host: entry, port })
  }

  /** Sends one request on a new connection. */
  async echo(port: number): Promise<void> {
    const socket = await this.connectTo(port)()
    await roundTripMs(socket).finally(() => socket.destroy())
  }

  /** Drops all packets between n1 and n3 where they arrive, so that neither sender gets an error. */
  setCut(isCut: boolean): void {
    for (const [at, from] of [
      [0, far],
      [2, entry],
    ] as const) {
      const chain = `chain in { type filter hook prerouting priority 0; ip saddr ${from} drop; }`
      shellIn(
        this.#hosts[at] as LanHost,
        `nft '${isCut ? `table ip cut { ${chain}; }` : 'delete table ip cut'}'`,
      )
    }
  }

  waitForPath(isDetour: boolean): Promise<void> {
    return waitFor(`n1 reaches n3 ${isDetour ? 'through n2' : 'directly'}`, async () => {
      const paths = await ok(this.#manager, 'node', 'ls', '-f', 'name=n3', '--format', '{{.Paths}}')
      return isDetour ? paths.includes('from n1 through n2') : paths === ''
    })
  }

  /** Of all daemons and ingresses, without the tasks and the client. */
  cpuSeconds(): number {
    const pids = this.#hosts.flatMap(({ name }) =>
      execFileSync('ip', ['netns', 'pids', name], { encoding: 'utf8' }).split('\n'),
    )
    return pids
      .filter((pid) =>
        orNull(() => readFileSync(`/proc/${pid}/cmdline`))?.includes(this.#cluster.dir),
      )
      .reduce((sum, pid) => sum + cpuSeconds(Number(pid)), 0)
  }
}

async function* measureOnLan(engine: Engine, options: DetourBenchOptions): AsyncIterable<Result> {
  await using scope = new AsyncDisposableStack()
  const lan = scope.use(
    new Lan(
      'detour',
      addresses.map((address) => [address]),
    ),
  )
  const sandbox = scope.use(new Sandbox())
  const triangle = new Triangle(lan.hosts, engine, scope)
  await triangle.start()
  await triangle.deploy(ports.http, nginxScript(sandbox))
  const outages: number[] = []
  for (let round = 0; round < cuts; round++) {
    printRound(round + 1, cuts, `${engine}: a silent cut`)
    if (round > 0) triangle.setCut(false)
    await triangle.waitForPath(false)
    // Otherwise each cut would come at the same moment between two PINGs.
    await sleep(Math.random() * 1000)
    outages.push(await measureOutageSeconds(triangle))
    await triangle.waitForPath(true)
  }
  yield {
    name: 'until requests succeed again after a silent cut',
    value: Math.max(...outages),
    unit: 's at worst',
    target: { atMost: 6 },
    spread: formatSpread(outages),
  }
  yield await measureCpu(triangle, options)
}

/** Starts requests at a fixed rate from the moment of the cut, until the first has its response. */
async function measureOutageSeconds(triangle: Triangle): Promise<number> {
  triangle.setCut(true)
  const cutAtMs = performance.now()
  const outages: number[] = []
  while (outages.length === 0 && performance.now() < cutAtMs + maxOutageMs) {
    triangle.echo(ports.echo.detour).then(
      () => outages.push(performance.now() - cutAtMs),
      () => {},
    )
    await sleep(attemptPeriodMs)
  }
  return (outages[0] ?? Infinity) / 1000
}

function nginxScript(sandbox: Sandbox): string {
  sandbox.write('small', randomBytes(bytesOf.small))
  const { folder } = sandbox
  const settings = `daemon off; master_process off; pid ${folder}/$$.pid; error_log stderr; events {}
    http { access_log off; keepalive_requests 1000000000; open_file_cache max=10; ${temporaryPaths(sandbox, 'task')}
      server { listen $HOST:$PORT; root ${folder}; } }`
  return `echo "${settings}" >${folder}/$$.conf; exec ${pathOf('nginx')} -e stderr -c ${folder}/$$.conf`
}

/** The two paths take turns within each round. */
async function measureCpu(triangle: Triangle, options: DetourBenchOptions): Promise<Result> {
  const costOf = async (port: number, seconds: number): Promise<number> => {
    const before = triangle.cpuSeconds()
    const { requests } = await runWrk(triangle.entryHost, 64, seconds, [
      `http://${entry}:${port}/small`,
    ])
    return ((triangle.cpuSeconds() - before) * 1e6) / requests
  }
  for (const port of Object.values(ports.http)) await costOf(port, options.warmSeconds)
  const costs = { direct: [] as number[], detour: [] as number[] }
  for (let round = 0; round < options.rounds; round++) {
    printRound(round + 1, options.rounds)
    for (const path of ['direct', 'detour'] as const) {
      costs[path].push(await costOf(ports.http[path], options.seconds))
    }
  }
  const ratios = ratiosOf(costs.detour, costs.direct)
  const [detour, direct] = [costs.detour, costs.direct].map((all) =>
    formatNumber(quantile(all, 0.5)),
  )
  return {
    name: 'CPU of all nodes for a keep-alive request',
    value: quantile(ratios, 0.5),
    unit: '× the direct tunnel',
    target: { atMost: 1.7 },
    spread: `${detour} against ${direct} µs; ${formatSpread(ratios)}`,
  }
}

/**
 * Delaying a download in user space would take the cores that it needs. So the packets towards n3 take the
 * delaying LAN, and those towards n1 take the kernel's switch, which limits their rate with a queue of 20 ms.
 */
function shapeTowardsEntry({ hosts, wire }: Lan): void {
  for (const [at, host] of hosts.entries()) {
    shellIn(host, 'for filter in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$filter; done')
    for (const address of addresses.slice(0, at)) shellIn(host, `ip route add ${address} dev eth0`)
    shellIn(wire, `tc qdisc add dev port${at + 2} root tbf rate 100mbit burst 32kb latency 20ms`)
  }
}

async function measureOnSlowLink(engine: Engine): Promise<Result[]> {
  await using scope = new AsyncDisposableStack()
  const fault = { delayMs: hopRoundTripMs, lossPercent: 0, jitterMs: 0 }
  const { lan } = scope.use(await LossyLan.make('slow', addresses, fault))
  shapeTowardsEntry(lan)
  const triangle = new Triangle(lan.hosts, engine, scope)
  await triangle.start()
  triangle.setCut(true)
  await triangle.waitForPath(true)
  const connect = triangle.connectTo(ports.echo.detour)
  const alone = await measurePath(connect, 3, false)
  const direct = await measurePath(triangle.connectTo(ports.echo.direct), downloadSeconds)
  const detour = await measurePath(connect, downloadSeconds)
  return [
    {
      name: 'a download at 100 Mbit/s',
      value: detour.downloadMbps / direct.downloadMbps,
      unit: '× the direct tunnel',
      target: { atLeast: 0.8 },
      spread: `${formatNumber(detour.downloadMbps)} against ${formatNumber(direct.downloadMbps)} Mbit/s`,
    },
    {
      name: 'a small request beside that download',
      value: detour.worstMedianMs / alone.worstMedianMs,
      unit: '× the same detour without it',
      target: { atMost: 2 },
      spread: `worst median ${formatNumber(detour.worstMedianMs)} against ${formatNumber(alone.worstMedianMs)} ms; p99 ${formatNumber(detour.p99Ms)} ms`,
    },
  ]
}
