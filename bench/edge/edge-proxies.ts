// The proxies of the edge benchmark. All have the same certificate, host rules, backend and number
// of threads.
import { hostname } from 'node:os'
import { join } from 'node:path'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import type { EdgeCertificate } from '#model/edge/credentials.ts'
import type { AccessLogFormat } from '#model/edge/route-model.ts'
import type { Engine } from '#platform/io/engine.ts'
import { entryTable, hostRoute } from '#test/src/ingress/entry-point/entry-table.ts'
import { testCredentials } from '#test/src/ingress/entry-point/test-certificate.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { startIngress } from '../ingress/bench-ingress.ts'
import { peerPrograms } from '../ingress/programs.ts'
import type { ProxyUnderTest } from '../ingress/proxy-under-test.ts'
import type { Sandbox } from '../ingress/sandbox.ts'

/** What every proxy serves. */
export interface EdgeSetup {
  readonly sandbox: Sandbox
  readonly backend: string
  readonly certificate: EdgeCertificate
  readonly threads: number
  /** Default: the proxy writes no access log. */
  readonly accessLog?: AccessLogFormat
}

/** A proxy of this benchmark. */
export interface EdgeProxy extends ProxyUnderTest {
  /** The lines that its access log lacks. They count as failed requests. */
  readonly lostLines?: () => number
}

export const domain = 'bench.test'
export const fewRoutes = 5
const port = 8443

/** The host that gets the load. Its route is the last in order of precedence. */
export const loadedHost = `site-0.${domain}`

const hostsOf = (count: number): string[] =>
  Array.from({ length: count }, (_, index) => `site-${count - 1 - index}.${domain}`)

/** Starts an ingress with `routes` host routes, each to a service of its own. */
export async function startMeshdEdge(
  { sandbox, backend, certificate, threads, accessLog }: EdgeSetup,
  identity: NodeIdentity,
  { name, host, engine, routes }: { name: string; host: string; engine: Engine; routes: number },
): Promise<EdgeProxy> {
  const ingress = await startIngress(sandbox, identity, { host, engine, threads })
  const hosts = hostsOf(routes)
  const http = hosts.map((each) => hostRoute(each, each))
  const tasks = Object.fromEntries(hosts.map((each) => [each, backend]))
  ingress.setEdgeCredentials(testCredentials(certificate))
  await ingress.applyRoutes(
    entryTable(identity.nodeId, { port, http, tasks, ...(accessLog && { accessLog }) }),
  )
  ingress.accessLog.setEnabled(accessLog !== undefined)
  return {
    name,
    // This process writes the file, so its time counts too.
    pids: accessLog ? [ingress.pid, process.pid] : [ingress.pid],
    lostLines: () => ingress.accessLog.observe()?.lostLines ?? 0,
    addresses: { http: `${host}:${port}` },
    settings: `engine ${engine}, ${threads} workers, ${routes} host routes, default labels`,
    needsWarmUp: true,
  }
}

/** HAProxy is set up for the work that the edge does on each request; `equal-work.ts` checks that. */
export function startHaproxyEdge(setup: EdgeSetup): ProxyUnderTest {
  const { sandbox, backend, certificate, threads } = setup
  const address = `127.0.57.21:${port}`
  const pem = sandbox.write('edge.pem', certificate.chainPem + certificate.keyPem, 0o600)
  const backends = hostsOf(fewRoutes).map((host) => `backend ${host}\n  server task ${backend}\n`)
  const settings = `global
  maxconn 4000
  nbthread ${threads}
  expose-experimental-directives
defaults
  mode http
  option forwardfor
  http-reuse always
  timeout connect 5s
  timeout client 1h
  timeout server 1h
frontend edge
  bind ${address} ssl crt ${pem} alpn h2,http/1.1 curves X25519
  http-request normalize-uri percent-decode-unreserved strict
  http-request normalize-uri percent-to-uppercase strict
  http-request normalize-uri path-merge-slashes
  http-request normalize-uri path-strip-dot
  http-request normalize-uri path-strip-dotdot full
  http-request del-header x-forwarded- -m beg
  http-request del-header forwarded
  http-request del-header x-original-forwarded-for
  http-request set-header X-Real-Ip %[src]
  http-request set-header X-Request-Id 0123456789abcdef-%{+X}rt
  http-request add-header X-Forwarded-Proto https
  http-request add-header X-Forwarded-Host %[req.hdr(host)]
  http-request add-header X-Forwarded-Port 443
  http-request add-header X-Forwarded-Server ${hostname()}
  use_backend %[req.hdr(host),lower]
${backends.join('')}`
  const pid = sandbox.start(peerPrograms.haproxy, [
    '-db',
    '-q',
    '-f',
    sandbox.write('edge.cfg', settings),
  ])
  return { name: 'HAProxy', pids: [pid], addresses: { http: address }, settings }
}

export async function startTraefik(setup: EdgeSetup): Promise<ProxyUnderTest> {
  const { sandbox, backend, certificate, threads, accessLog } = setup
  const address = `127.0.57.22:${port + (accessLog ? { common: 1, json: 2 }[accessLog] : 0)}`
  // Its defaults: without a buffer, and without the two header fields that meshd logs.
  const logFlags = accessLog
    ? [
        `--accessLog.format=${accessLog}`,
        `--accessLog.filePath=${join(sandbox.folder, `traefik-${accessLog}.log`)}`,
      ]
    : []
  const routers = hostsOf(fewRoutes).map((host, index) => [
    `site-${index}`,
    { rule: `Host(\`${host}\`)`, service: 'backend', tls: {} },
  ])
  const pair = {
    certFile: sandbox.write('edge.crt', certificate.chainPem),
    keyFile: sandbox.write('edge.key', certificate.keyPem, 0o600),
  }
  // JSON is valid YAML.
  const settings = JSON.stringify({
    http: {
      routers: Object.fromEntries(routers) as unknown,
      services: { backend: { loadBalancer: { servers: [{ url: `http://${backend}` }] } } },
    },
    tls: { certificates: [pair], options: { default: { curvePreferences: ['X25519'] } } },
  })
  const pid = sandbox.start('env', [
    `GOMAXPROCS=${threads}`,
    await condaProgram('traefik'),
    '--global.checkNewVersion=false',
    '--global.sendAnonymousUsage=false',
    `--entryPoints.websecure.address=${address}`,
    `--providers.file.filename=${sandbox.write('traefik.yml', settings)}`,
    ...logFlags,
  ])
  return {
    name: accessLog ? `Traefik with a ${accessLog} log` : 'Traefik',
    pids: [pid],
    addresses: { http: address },
    settings,
  }
}
