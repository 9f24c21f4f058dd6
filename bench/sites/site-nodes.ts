// The nodes that the sites benchmark compares: a release of meshd, and a Swarm with Traefik. Each has
// its own engine and network namespace.

import assert from 'node:assert/strict'
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { basename, join } from 'node:path'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster, runProgram, type ProgramOutput } from '#test/support/daemon.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { SwarmEngine } from '#test/support/docker/swarm-engines.ts'
import { eventually } from '#test/support/eventually.ts'
import { NamespaceSockets } from '#test/support/namespace-sockets.ts'
import { Lan } from '#test/support/namespaces.ts'
import { formSwarm } from '../stack.ts'
import { NodeMeter, StallProbe } from './node-meter.ts'
import { loginSpec, type SiteSide } from './stacks.ts'
import { metricsPort, SiteVisitors } from './visitors.ts'

const block = '198.18.94'
const address = `${block}.1`
const createProxyNetwork = 'network create --driver overlay --subnet 10.200.0.0/18 proxy'.split(' ')

/** Longest wait for a command or for its effect. */
export const timeoutMs = 300_000

/** A machine with an engine, before it has an orchestrator. */
interface SiteMachine {
  readonly dir: string
  readonly engine: SwarmEngine
  readonly visitors: SiteVisitors
}

/** A cluster of one node, with the network `proxy` and the login service. */
export interface SiteNode extends SiteMachine {
  readonly side: SiteSide
  readonly api: SwarmApi
  readonly meter: NodeMeter
  /** Null in a Swarm. */
  readonly stalls: StallProbe | null
  /** Runs the node's own client, `meshctl` or `docker`. */
  readonly client: (...args: string[]) => Promise<ProgramOutput>
  readonly addCertificates: (hosts: readonly string[]) => Promise<void>
}

/** Runs a node's client, and returns its output. Rejects unless the exit code is 0. */
export async function runClient(node: SiteNode, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await node.client(...args)
  assert.equal(code, 0, `${args.join(' ')}: ${stderr}`)
  return stdout
}

/** Starts meshd from the folder `release`. Its edge is still disabled. */
export async function startMeshNode(
  release: string,
  dir: string,
  scope: AsyncDisposableStack,
): Promise<SiteNode> {
  const machine = await startMachine(dir, scope)
  const { host, socket: dockerSocket } = machine.engine
  const stalls = new StallProbe(join(dir, 'stalls.cjs'))
  const workers = String(availableParallelism())
  const daemon = await scope.use(new DaemonCluster(block)).startNode('manager', {
    program: join(release, 'bin/meshd'),
    prefix: [...host.prefix, 'env', stalls.variable, `NODE_COMPILE_CACHE=${join(dir, 'cache')}`],
    flags: ['--ingress-workers', workers, '--metrics-addr', `127.0.0.1:${metricsPort}`],
    runtime: 'docker',
    dockerSocket,
  })
  assert.ok(stalls.longestMs() > 0, 'the stall probe has not seen the start of the daemon')

  const side = 'ours'
  const api = new SwarmApi(daemon.socketPath)
  const node: SiteNode = {
    ...machine,
    side,
    api,
    meter: new NodeMeter(host.name, { daemon: daemon.pid }),
    stalls,
    client: clientOf(join(release, 'bin/meshctl'), daemon.socketPath, dir),
    addCertificates: async (hosts) => {
      for (const name of hosts) {
        await api.call('POST', '/mesh/certificates', machine.visitors.certify(name))
      }
    },
  }

  await runClient(node, ...createProxyNetwork)
  await api.createService(loginSpec({ name: 'infra', replicas: 1, side }))
  await eventually(() =>
    runClient(node, 'network', 'isolate', '--allow', 'infra_auth:9100', 'proxy'),
  )
  return node
}

/** Starts a Swarm with Traefik, which reads its certificates from a dynamic file. */
export async function startSwarmNode(dir: string, scope: AsyncDisposableStack): Promise<SiteNode> {
  const machine = await startMachine(dir, scope)
  const { engine, visitors } = machine
  await formSwarm([engine], 'manager')
  await engine.docker(...createProxyNetwork, '--attachable')
  await engine.api.createService(loginSpec({ name: 'infra', replicas: 1, side: 'swarm' }))
  const traefik = await startTraefik(engine, join(dir, 'dynamic'))

  const certificates: { certFile: string; keyFile: string }[] = []
  return {
    ...machine,
    side: 'swarm',
    api: engine.api,
    meter: new NodeMeter(engine.host.name, { traefik }),
    stalls: null,
    client: clientOf('docker', engine.socket, dir),
    addCertificates: (hosts) => {
      for (const { ChainPem, KeyPem } of hosts.map((host) => visitors.certify(host))) {
        certificates.push({ certFile: ChainPem, keyFile: KeyPem })
      }
      // Renamed into place, so that Traefik never reads half a file.
      writeFileSync(join(dir, 'tls.yml'), JSON.stringify({ tls: { certificates } }))
      renameSync(join(dir, 'tls.yml'), join(dir, 'dynamic/tls.yml'))
      return Promise.resolve()
    },
  }
}

/** Starts Traefik in a container on the network `proxy`, and returns its process id. */
async function startTraefik(engine: SwarmEngine, dynamicDir: string): Promise<number> {
  mkdirSync(dynamicDir)
  const mounts = [
    `${await condaProgram('traefik')}:/traefik:ro`,
    '/lib:/lib:ro',
    '/lib64:/lib64:ro',
    `${engine.socket}:/var/run/docker.sock`,
    `${dynamicDir}:/dynamic`,
  ]
  await engine.docker(
    ...'run --detach --name traefik --network proxy -p 443:443 --stop-signal SIGKILL'.split(' '),
    ...mounts.map((mount) => `--volume=${mount}`),
    'busybox',
    '/traefik',
    '--global.checkNewVersion=false',
    '--entryPoints.websecure.address=:443',
    '--providers.swarm.exposedByDefault=false',
    '--providers.file.directory=/dynamic',
  )
  return Number(await engine.docker('inspect', '--format', '{{.State.Pid}}', 'traefik'))
}

async function startMachine(dir: string, scope: AsyncDisposableStack): Promise<SiteMachine> {
  const [host] = scope.use(new Lan(basename(dir), [[address]])).hosts
  assert.ok(host)
  // Without the userland proxy, the engine masquerades local visitors, and the allow list refuses them.
  const flags = ['--bip=198.19.0.1/20', '--ip-forward=true', '--userland-proxy=true']
  const engine = new SwarmEngine({ name: 'n1', address, host, dir, flags })
  scope.defer(() => engine.stop())
  await engine.start()

  const sockets = scope.use(new NamespaceSockets(host.prefix))
  return { dir, engine, visitors: new SiteVisitors(sockets, address) }
}

function clientOf(program: string, socket: string, dir: string): SiteNode['client'] {
  const env = { XDG_RUNTIME_DIR: dir, DOCKER_CONFIG: join(dir, 'client') }
  return (...args) => runProgram(program, ['-H', `unix://${socket}`, ...args], { env, timeoutMs })
}
