// A real Traefik and the edge serve the same containers, and follow the same folder.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { DaemonCluster } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { eventually } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { getOver } from '#test/support/http.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { NamespaceSockets } from '#test/support/namespace-sockets.ts'
import { Lan } from '#test/support/namespaces.ts'

const net = '198.18.82'
const docker0 = '198.18.83.1'
const traefikPort = 80
const edgePort = 8000

const replicaOf = (service: string): string[] => [
  '--label=com.docker.compose.project=p',
  `--label=com.docker.compose.service=${service}`,
  `--network-alias=${service}`,
]
const routed = (name: string, ...options: string[]): string[] => [
  '--label=traefik.enable=true',
  `--label=traefik.http.routers.${name}.rule=Host(\`${name}.test\`)`,
  ...options.map((it) => `--label=traefik.http.services.${name}.loadbalancer.${it}`),
]
const neverHealthy = ['--health-cmd=false', '--health-interval=1h']

/** Starts a container that answers `/` and `/NAME` with its name. */
function runSite(engine: LanEngine, name: string, flags: string[] = [], listen = '80') {
  const network = `--network=${listen.includes(':') ? 'host' : 'proxy'}`
  const script = `echo ${name} | tee /tmp/${name} >/tmp/index.html; exec httpd -f -p ${listen} -h /tmp`
  const all = [`--name=${name}`, '--stop-signal=KILL', network, ...flags]
  return engine.docker('run', '-d', ...all, 'busybox', 'sh', '-c', script)
}

async function runSites(engine: LanEngine): Promise<void> {
  const checked = routed(
    'checked',
    'server.port=80',
    'healthcheck.path=/two',
    'healthcheck.interval=1s',
  )
  await runSite(engine, 'sick', [...replicaOf('sso'), ...neverHealthy])
  await Promise.all([
    runSite(engine, 'well', replicaOf('sso')),
    runSite(engine, 'one', [...replicaOf('pool'), ...checked]),
    runSite(engine, 'two', [...replicaOf('pool'), ...checked]),
    runSite(engine, 'app', [
      '--network-alias=wiki',
      '--hostname=box',
      ...routed('url', 'server.url=http://app:80'),
    ]),
    runSite(engine, 'host', routed('host', 'server.port=9100'), `${docker0}:9100`),
  ])
}

async function runTraefik(engine: LanEngine, folder: string): Promise<void> {
  const binds = [
    `${await condaProgram('traefik')}:/traefik:ro`,
    `${folder}:/dynamic:ro`,
    `${engine.socket}:/var/run/docker.sock`,
    // Traefik's program needs the machine's dynamic loader.
    ...['/lib', '/lib64'].filter(existsSync).map((path) => `${path}:${path}:ro`),
  ]
  await engine.docker(
    ...'run -d --name traefik --network proxy -p 80:80 --stop-signal KILL --dns 127.0.0.1'.split(
      ' ',
    ),
    '--add-host=host.docker.internal:host-gateway',
    ...binds.map((it) => `--volume=${it}`),
    'busybox',
    '/traefik',
    '--entryPoints.web.address=:80',
    '--global.checkNewVersion=false',
    '--providers.docker.exposedByDefault=false',
    '--providers.file.directory=/dynamic',
  )
}

/** Writes a dynamic file with the route `NAME.test`. */
function writeRoute(folder: string, name: string, server: string, login?: string): Promise<void> {
  const router = { rule: `Host(\`${name}.test\`)`, service: name }
  const http = {
    routers: { [name]: { ...router, ...(login && { middlewares: [name] }) } },
    services: { [name]: { loadBalancer: { servers: [{ url: `http://${server}` }] } } },
    ...(login && { middlewares: { [name]: { forwardAuth: { address: `http://${login}` } } } }),
  }
  return writeFile(join(folder, `${name}.yml`), JSON.stringify({ http }))
}

const fileRoutes: [name: string, answer: string, server: string, login?: string][] = [
  ['alias', 'app', 'wiki'],
  ['hostname', 'app', 'box'],
  ['network', 'app', 'app.proxy'],
  ['unhealthy', 'sick', 'sick'],
  ['login', 'app', 'app', 'sso'],
  ['gateway', 'host', 'host.docker.internal:9100'],
  ['admitted', 'app', 'app', 'host.docker.internal:9100'],
  ['refused', '404', 'app', 'host.docker.internal:9100/missing'],
]

for (const kind of ['system', 'current'] as const) {
  test(
    `names, health and edits work as in Traefik, on the ${kind} engine`,
    { skip: enginesUnavailable() },
    async () => {
      await using scope = new AsyncDisposableStack()
      const dir = await mkdtemp(join(tmpdir(), 'moved-'))
      scope.defer(() => rm(dir, { recursive: true, force: true, maxRetries: 5 }))
      const [host, outside] = scope.use(
        new Lan(`moved-${kind}`, [[`${net}.1`], [`${net}.2`]]),
      ).hosts
      assert.ok(host && outside)
      const flags = [`--bip=${docker0}/24`, '--ip-forward=true']
      const engine = new LanEngine({ name: 'n1', host, dir, flags, kind })
      scope.defer(() => engine.stop())
      await engine.start()
      const cluster = scope.use(new DaemonCluster(net, { runtime: 'docker' }))
      const daemon = await cluster.startNode('manager', {
        prefix: host.prefix,
        dockerSocket: engine.socket,
      })

      const sockets = scope.use(new NamespaceSockets(outside.prefix))
      const ask = async (port: number, name: string): Promise<string> => {
        const { status, body } = await getOver(
          await sockets.connect({ from: `${net}.2`, host: `${net}.1`, port }),
          {
            host: `${name}.test`,
          },
        )
        return status === 200 ? body.trim() : String(status)
      }
      const answers = (name: string, expected: string, ports = [traefikPort, edgePort]) =>
        eventually(async () => {
          for (const port of ports) {
            const all = await Promise.all(Array.from({ length: 16 }, () => ask(port, name)))
            assert.deepEqual([name, port, [...new Set(all)].sort().join()], [name, port, expected])
          }
        }, 30_000)

      const folder = join(dir, 'dynamic')
      await mkdir(folder)
      for (const [name, , server, login] of fileRoutes) {
        await writeRoute(folder, name, server, login)
      }
      await engine.docker('network', 'create', 'proxy')
      await runSites(engine)
      await runTraefik(engine, folder)
      const stop = new AbortController()
      scope.defer(() => stop.abort())
      const options = {
        env: { DOCKER_HOST: `unix://${engine.socket}` },
        speedup: 1,
        interrupt: stop.signal,
      }
      const edge = (...args: string[]) => meshctl(daemon.socketPath, ['edge', ...args], options)
      await succeeded(edge('import', 'traefik', `--entrypoint-add=web=${edgePort}`))

      for (const [name, answer] of fileRoutes) await answers(name, answer)
      await answers('checked', 'two')
      await answers('url', 'app')
      await answers('host', 'host')

      // A route comes before its container. Traefik may stay with one replica, whose connection it reuses.
      const watching = edge('apply', '--watch', folder)
      await writeRoute(folder, 'late', 'late')
      await writeRoute(folder, 'pool', 'pool')
      await answers('pool', 'one,two', [edgePort])
      await writeFile(join(folder, 'broken.yml'), 'http: [')
      await eventually(async () => {
        const { stdout } = await daemon.meshctl('doctor')
        assert.match(stdout, /latest change of .* is not in effect/)
        assert.match(stdout, /health check fails for container \w+ of http\/checked/)
      }, 30_000)
      await runSite(engine, 'late')
      await answers('late', 'late')

      // An edit is made while the daemon is away.
      await daemon.killDaemon()
      await writeRoute(folder, 'broken', 'app')
      await answers('broken', 'app', [traefikPort])
      daemon.start()
      await answers('broken', 'app')
      stop.abort()
      await succeeded(watching)
    },
  )
}
