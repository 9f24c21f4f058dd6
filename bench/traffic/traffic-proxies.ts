// The proxies of the traffic benchmark: a whole node of meshd, and Traefik, with one dynamic file.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { testCertificate } from '#test/src/ingress/entry-point/test-certificate.ts'
import { callApi } from '#test/support/api-server.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { Daemon, waitUntilUp } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { buildPreviousRelease, previousRelease } from '#test/support/package/previous-release.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { domain } from '../edge/edge-proxies.ts'
import type { Sandbox } from '../ingress/sandbox.ts'
import { grpcServer, uploadServer, webServer } from './site.ts'

/** A proxy in front of the site. No method waits until the proxy serves the result. */
export interface TrafficProxy {
  readonly name: string
  readonly host: string
  /** The processes that carry traffic. */
  dataPlanePids(): number[]
  /** The further processes that take part in a change of routes. */
  controlPlanePids(): number[]
  restart(): Promise<void>
  /** Applies the dynamic file with `manyRoutes` more routes, and a route for `site`. */
  routeByFile?(site: string): Promise<void>
  /** Moves a route to `site` by a service's label. Traefik has no Swarm here, and uses its file. */
  routeByLabel?(site: string): Promise<void>
  /** Starts the task that both proxies ask in `forwardauth-task`. */
  startLoginTask?(): Promise<void>
}

/** A node of meshd. */
export interface MeshdProxy extends TrafficProxy {
  /** Applies the dynamic file with these further middlewares, each with a site of its name. */
  addMiddlewares(middlewares: object): Promise<void>
  awaitMetric(line: RegExp): Promise<void>
}

export interface CertificateFiles {
  readonly certFile: string
  readonly keyFile: string
}

export const httpsPort = 8443
const loginPort = 8445
const meshdHost = '127.0.57.41'
const traefikHost = '127.0.57.42'
const previousHost = '127.0.57.43'
const manyRoutes = 1000

export const hostOf = (site: string): string => `${site}.${domain}`
const ruleOf = (site: string): string => `Host(\`${hostOf(site)}\`)`
const serviceAt = (address: string, scheme = 'http'): object => ({
  loadBalancer: { servers: [{ url: `${scheme}://${address}` }] },
})

/** Returns the dynamic file. JSON is valid YAML. */
function dynamicFile(loginService: string, changedSite?: string, further: object = {}): string {
  const middlewares = {
    ...further,
    compress: { compress: {} },
    login: {
      forwardAuth: { address: `http://${webServer}/auth`, authResponseHeaders: ['X-User'] },
    },
    'task-login': {
      forwardAuth: { address: `http://${loginService}/health`, authResponseHeaders: ['Date'] },
    },
  }
  const services: Record<string, object> = {
    web: serviceAt(webServer),
    upload: serviceAt(uploadServer),
    grpc: serviceAt(grpcServer, 'h2c'),
  }
  const routers: Record<string, object> = {}
  const route = (site: string, service: string, middlewares?: string[]): void => {
    routers[site] = {
      rule: ruleOf(site),
      service,
      middlewares,
      entryPoints: ['websecure'],
      tls: {},
    }
  }

  route('www', 'web')
  route('upload', 'upload')
  route('grpc', 'grpc')
  route('members', 'web', ['login', 'compress'])
  for (const name of Object.keys(middlewares)) route(name, 'web', [name])

  if (changedSite !== undefined) {
    route(changedSite, 'web')
    for (let at = 0; at < manyRoutes; at++) {
      services[`other-${at}`] = serviceAt(webServer)
      route(`other-${at}`, `other-${at}`)
    }
  }
  return JSON.stringify({ http: { routers, services, middlewares } })
}

/** Starts a node of this checkout, and a node of the previous release. */
export async function startBothReleases(sandbox: Sandbox): Promise<[TrafficProxy, TrafficProxy]> {
  const certificate = writeCertificate(sandbox)
  await buildPreviousRelease()
  const previous = { name: 'previous', host: previousHost, release: previousRelease }
  return [
    await startCheckout(sandbox, certificate),
    await startMeshd(sandbox, certificate, previous),
  ]
}

/** Starts a node of this checkout, and no peer. */
export const startAlone = (sandbox: Sandbox): Promise<MeshdProxy> =>
  startCheckout(sandbox, writeCertificate(sandbox))

/** Writes the P-384 certificate that all proxies of a run serve. */
export function writeCertificate(sandbox: Sandbox): CertificateFiles {
  const { chainPem, keyPem } = testCertificate(domain, hostOf('*'))
  return {
    certFile: sandbox.write('site.crt', chainPem),
    keyFile: sandbox.write('site.key', keyPem, 0o600),
  }
}

export async function startCheckout(
  sandbox: Sandbox,
  certificate: CertificateFiles,
): Promise<MeshdProxy> {
  const release = join(sandbox.folder, 'release')
  await buildRelease({ directory: release })
  return startMeshd(sandbox, certificate, { name: 'meshd', host: meshdHost, release })
}

async function startMeshd(
  sandbox: Sandbox,
  certificate: CertificateFiles,
  { name, host, release }: Readonly<Record<'name' | 'host' | 'release', string>>,
): Promise<MeshdProxy> {
  const daemon = new Daemon({
    name: 'edge',
    address: host,
    dir: sandbox.makeFolder(name),
    program: join(release, 'bin/meshd'),
    flags: ['--ingress-workers', String(availableParallelism())],
  })
  const meshctl = async (...args: string[]): Promise<void> => {
    const { code, stderr } = await daemon.meshctl(...args)
    assert.equal(code, 0, stderr)
  }
  const routeByFile = (site?: string, further?: object): Promise<void> =>
    meshctl('edge', 'apply', sandbox.write('meshd.yml', dynamicFile('auth:80', site, further)))

  daemon.start()
  sandbox.onCleanup(() => void daemon.killNode())
  await waitUntilUp(daemon)
  await meshctl('edge', 'update', '--entrypoint-add', `web=8080,websecure=${httpsPort}`)
  await meshctl('edge', 'enable')
  await meshctl('cert', 'add', certificate.certFile, certificate.keyFile)
  const loginFlags = ['--name=auth', '--replicas=0', `--publish=${loginPort}:80`]
  await meshctl('service', 'create', '--detach', ...loginFlags, 'meshd/whoami')
  await routeByFile()

  const pidFile = join(daemon.options.dir, 'data/ingress.pid')
  return {
    name,
    host,
    dataPlanePids: () => [Number(readFileSync(pidFile, 'utf8'))],
    controlPlanePids: () => [daemon.pid],
    async restart() {
      await daemon.stop()
      daemon.start()
      await waitUntilUp(daemon)
    },
    routeByFile,
    routeByLabel: (site) => meshctl('service', 'update', '--detach', ...labelFlags(site), 'auth'),
    startLoginTask: () => meshctl('service', 'scale', '--detach', 'auth=1'),
    addMiddlewares: (middlewares) => routeByFile(undefined, middlewares),
    awaitMetric: (line) =>
      eventually(async () => {
        const { text } = await callApi(daemon.socketPath, { method: 'GET', path: '/metrics' })
        assert.match(text, line)
      }),
  }
}

const labelFlags = (site: string): string[] =>
  [
    'traefik.enable=true',
    `traefik.http.routers.labelled.rule=${ruleOf(site)}`,
    'traefik.http.routers.labelled.tls=true',
    'traefik.http.services.labelled.loadbalancer.server.port=80',
  ].flatMap((label) => ['--label-add', label])

export async function startTraefik(
  sandbox: Sandbox,
  certificate: CertificateFiles,
): Promise<TrafficProxy> {
  const folder = sandbox.makeFolder('traefik')
  const routeByFile = async (site?: string): Promise<void> => {
    // Traefik watches the folder, and must not read half of a file.
    const next = sandbox.write('traefik.yml', dynamicFile(`${meshdHost}:${loginPort}`, site))
    await rename(next, join(folder, 'routes.yml'))
  }
  sandbox.write('traefik/tls.yml', JSON.stringify({ tls: { certificates: [certificate] } }))
  await routeByFile()

  const program = await condaProgram('traefik')
  const flags = [
    '--global.checkNewVersion=false',
    '--global.sendAnonymousUsage=false',
    `--entryPoints.websecure.address=${traefikHost}:${httpsPort}`,
    '--entryPoints.websecure.transport.respondingTimeouts.readTimeout=0',
    `--providers.file.directory=${folder}`,
    '--providers.providersThrottleDuration=10ms',
  ]
  let pid = sandbox.start(program, flags)
  return {
    name: 'Traefik',
    host: traefikHost,
    dataPlanePids: () => [pid],
    controlPlanePids: () => [],
    async restart() {
      await sandbox.stop(pid)
      pid = sandbox.start(program, flags)
    },
    routeByFile,
    routeByLabel: routeByFile,
  }
}
