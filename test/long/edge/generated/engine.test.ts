// Gives generated Compose projects to a Traefik in a container, and then to `edge import`. The networks
// and the DNS are those of a real engine.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { test } from 'node:test'
import Docker from 'dockerode'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { taskPort } from '#test/src/model/edge/label-cases.ts'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { acceptFlagsIn } from '#test/support/meshctl.ts'
import { NamespaceSockets } from '#test/support/namespace-sockets.ts'
import { Lan } from '#test/support/namespaces.ts'
import { compareSetups } from './comparison.ts'
import { ProxyClient } from './proxy-client.ts'
import {
  generateSetup,
  loginPassword,
  networks,
  paths,
  traefikNetworks,
  userName,
  type Setup,
} from './setup.ts'
import {
  dynamicFileOf,
  labelsOf,
  loginPath,
  markerLabels,
  markerProbe,
  markerStatus,
  providerFlags,
} from './traefik-config.ts'

const net = '198.18.80'
const clientAddress = `${net}.2`
const traefikAddress = { host: `${net}.1`, web: 80, websecure: 443 }
const edgeAddress = { host: `${net}.1`, web: 8000, websecure: 8443 }

/** Returns the command of a server that answers every path with `name`. */
function siteCommand(name: string, admits: boolean, host = '0.0.0.0'): string[] {
  const script = [
    ...[...paths, loginPath].map(
      (path) => `mkdir -p /tmp${path}; echo ${name} >/tmp${path}index.html`,
    ),
    `echo '${admits ? '' : `${loginPath}:${userName}:${loginPassword}`}' >/tmp/conf`,
    `exec httpd -f -p ${host}:${taskPort} -h /tmp -c /tmp/conf`,
  ]
  return ['sh', '-c', script.join('; ')]
}

const attachedTo = (names: readonly string[], Aliases: string[] = []) => ({
  EndpointsConfig: Object.fromEntries(names.map((name) => [name, { Aliases }])),
})

const projectContainers = ({ workloads }: Setup): Docker.ContainerCreateOptions[] =>
  workloads.map((one) => ({
    name: one.name,
    Cmd: siteCommand(one.name, one.admits),
    Labels: labelsOf(one),
    NetworkingConfig: attachedTo(one.networks, [one.shortName]),
  }))

const traefikContainer = (setup: Setup, Binds: string[]): Docker.ContainerCreateOptions => ({
  name: 'traefik',
  Entrypoint: ['/traefik'],
  Cmd: [
    '--entryPoints.web.address=:80',
    '--entryPoints.websecure.address=:443',
    // The engine drops the packets to other networks.
    '--serversTransport.forwardingTimeouts.dialTimeout=200ms',
    '--providers.providersThrottleDuration=10ms',
    '--global.checkNewVersion=false',
    ...providerFlags(['docker'], setup.isExposedByDefault, '/dynamic.yml'),
  ],
  ExposedPorts: { '80/tcp': {}, '443/tcp': {} },
  HostConfig: {
    Binds,
    // An unknown name fails at once.
    Dns: ['127.0.0.1'],
    PortBindings: { '80/tcp': [{ HostPort: '80' }], '443/tcp': [{ HostPort: '443' }] },
  },
  NetworkingConfig: attachedTo(traefikNetworks),
})

/** Starts a machine with an engine, a manager and a private program, and a machine for the client. */
async function startMachines(scope: AsyncDisposableStack, dir: string) {
  const [host, outside] = scope.use(
    new Lan('generated', [[edgeAddress.host], [clientAddress]]),
  ).hosts
  assert.ok(host && outside)
  const flags = ['--bip=198.18.81.1/24', '--ip-forward=true']
  const engine = new LanEngine({ name: 'n1', host, dir, flags, kind: 'current' })
  scope.defer(() => engine.stop())
  await engine.start()

  for (const name of networks) await engine.docker('network', 'create', name)
  const run = (...args: string[]) => engine.docker('run', '-d', '--stop-signal=KILL', ...args)
  const labels = Object.entries(markerLabels('marker')).map((label) => `--label=${label.join('=')}`)
  await run('--network=proxy', ...labels, 'busybox', 'sleep', '3600')
  await run('--network=host', 'busybox', ...siteCommand('private', true, '127.0.0.1'))

  const cluster = scope.use(new DaemonCluster(net, { runtime: 'docker' }))
  const daemon = await cluster.startNode('manager', {
    prefix: host.prefix,
    dockerSocket: engine.socket,
  })
  return { engine, daemon, sockets: scope.use(new NamespaceSockets(outside.prefix)) }
}

/** Opens local ports whose connections reach a proxy from the client's machine. */
async function startRelay(
  scope: AsyncDisposableStack,
  sockets: NamespaceSockets,
  { host, web, websecure }: ProxyAddress,
): Promise<ProxyAddress> {
  const relay = async (port: number): Promise<number> => {
    const server = createServer({ noDelay: true }, (near) => {
      sockets
        .connect({ from: clientAddress, host, port })
        .then((far) => pipeline(near, far, near))
        .catch(() => near.destroy())
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    scope.defer(() => void server.close())
    return (server.address() as AddressInfo).port
  }
  return { host: '127.0.0.1', web: await relay(web), websecure: await relay(websecure) }
}

/** Removes the last import. */
const forgetImport = (api: MeshClient): Promise<unknown> =>
  api.call('POST /mesh/edge', {
    body: { Dynamic: {}, ImportDigests: {}, RemovedContainers: ['n1'] },
  })

test(
  'edge import serves and refuses what Traefik does, in generated projects',
  { skip: enginesUnavailable() },
  async (t) => {
    await using scope = new AsyncDisposableStack()
    const dir = await mkdtemp(join(tmpdir(), 'gen-'))
    scope.defer(() => rm(dir, { recursive: true, force: true, maxRetries: 5 }))
    const { engine, daemon, sockets } = await startMachines(scope, dir)
    const docker = new Docker({ socketPath: engine.socket })
    const api = scope.use(new MeshClient({ kind: 'unix', path: daemon.socketPath }))
    const toTraefik = await startRelay(scope, sockets, traefikAddress)
    const toEdge = await startRelay(scope, sockets, edgeAddress)
    const explain = (URL: string) =>
      api.call('GET /mesh/routes/explain', { query: { request: { URL, Client: clientAddress } } })

    const file = join(dir, 'dynamic.yml')
    const binds = [
      `${await condaProgram('traefik')}:/traefik:ro`,
      `${file}:/dynamic.yml:ro`,
      `${engine.socket}:/var/run/docker.sock`,
      // Traefik's program needs the machine's dynamic loader.
      ...['/lib', '/lib64'].filter(existsSync).map((path) => `${path}:${path}:ro`),
    ]
    const running: Docker.Container[] = []
    const start = async (options: Docker.ContainerCreateOptions): Promise<void> => {
      const container = await docker.createContainer({
        Image: 'busybox',
        StopSignal: 'SIGKILL',
        ...options,
      })
      running.push(container)
      await container.start()
    }

    await compareSetups(t, 20, async (seed) => {
      const removals = running.splice(0).map((one) => one.remove({ force: true }))
      if (removals.length > 0) await Promise.all([...removals, forgetImport(api)])

      const setup = generateSetup(seed, ['docker'])
      await writeFile(file, dynamicFileOf(setup, ['marker@docker']))
      await Promise.all(projectContainers(setup).map(start))
      await start(traefikContainer(setup, binds))

      // The import also fails if it has closed a route, so only the marker shows that it has been applied.
      const ports = `--entrypoint-add=web=${edgeAddress.web},websecure=${edgeAddress.websecure}`
      const options = { env: { DOCKER_HOST: `unix://${engine.socket}` }, speedup: 1 }
      const runImport = (flags: string[]) =>
        meshctl(daemon.socketPath, ['edge', 'import', ports, 'traefik', ...flags], options)
      const first = await runImport([])
      const accepted = acceptFlagsIn(first.err)
      const result = accepted.length > 0 ? await runImport(accepted) : first
      const traefik = scope.use(new ProxyClient(traefikAddress, toTraefik))
      const edge = scope.use(new ProxyClient(edgeAddress, toEdge))
      for (const [name, client] of Object.entries({ traefik, edge })) {
        const isLoaded = async () => (await client.ask(markerProbe(setup))) === markerStatus
        await waitFor(`${name} is ready after ${JSON.stringify(result)}`, isLoaded, 30_000)
      }
      const namesRisk = (route: string): boolean =>
        accepted.includes(`--accept=access:${route.replace(/@docker.*/, '')}`)
      return { setup, traefik, edge, explain, namesRisk }
    })
  },
)
