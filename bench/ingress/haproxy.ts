import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { peerPrograms } from './programs.ts'
import { addressesAt, ports, type ProxyUnderTest } from './proxy-under-test.ts'
import type { ProxyPath } from './rows.ts'
import type { Sandbox } from './sandbox.ts'

const entryHost = '127.0.57.3'
const remoteHost = '127.0.57.4'
const splicingHost = '127.0.57.13'

/** The two-node set-up that every proxy is configured for. Clients connect to the entry node. */
export interface Topology {
  readonly backend: string
  /** The identities of meshd's nodes. */
  readonly entry: NodeIdentity
  readonly remote: NodeIdentity
  /** The entry node has one service for each path. */
  readonly paths: readonly ProxyPath[]
}

/**
 * Starts an entry and a remote HAProxy with mutual TLS between them. The entry one also proxies to
 * the backend directly.
 */
export async function startHaproxyPair(
  sandbox: Sandbox,
  { backend, paths }: Topology,
): Promise<ProxyUnderTest> {
  const tls = await createMutualTls(sandbox)
  const bind = (path: ProxyPath): string => `bind ${entryHost}:${ports[path]}`
  const toRemote = (path: ProxyPath): string =>
    `server far ${remoteHost}:${ports[path]} ssl ${tls.client}`
  const services: Readonly<Record<ProxyPath, string>> = {
    tcp: `listen tcp
  mode tcp
  option splice-auto
  ${bind('tcp')}
  server backend ${backend}
`,
    http: `listen http
  mode http
  option forwardfor
  ${bind('http')}
  server backend ${backend}
`,
    'far-tcp': `listen far-tcp
  mode tcp
  ${bind('far-tcp')}
  ${toRemote('far-tcp')}
`,
    'far-http': `listen far-http
  mode http
  option forwardfor
  ${bind('far-http')}
  ${toRemote('far-http')}
`,
  }
  const entrySettings = `${haproxyDefaults}\n${paths.map((path) => services[path]).join('')}`
  const remoteSettings = `${haproxyDefaults}
listen far-tcp
  mode tcp
  bind ${remoteHost}:${ports['far-tcp']} ssl ${tls.server}
  server backend ${backend}
listen far-http
  mode http
  bind ${remoteHost}:${ports['far-http']} ssl ${tls.server}
  server backend ${backend}
`
  const all = { entry: entrySettings, remote: remoteSettings }
  const pids = Object.entries(all).map(([name, settings]) =>
    sandbox.start(peerPrograms.haproxy, [
      '-db',
      '-q',
      '-f',
      sandbox.write(`haproxy-${name}.cfg`, settings),
    ]),
  )
  return {
    name: 'HAProxy',
    pids,
    addresses: addressesAt(entryHost, paths),
    settings: `${entrySettings}# the remote node\n${remoteSettings}`,
  }
}

/**
 * Starts an HAProxy that always uses splice(2). With `splice-auto`, HAProxy decides per connection.
 */
export function startSplicingHaproxy(sandbox: Sandbox, backend: string): ProxyUnderTest {
  const settings = `${haproxyDefaults}
listen tcp
  mode tcp
  option splice-request
  option splice-response
  bind ${splicingHost}:${ports.tcp}
  server backend ${backend}
`
  const path = sandbox.write('haproxy-splicing.cfg', settings)
  return {
    name: 'HAProxy with forced splice',
    pids: [sandbox.start(peerPrograms.haproxy, ['-db', '-q', '-f', path])],
    addresses: addressesAt(splicingHost, ['tcp']),
    settings,
  }
}

/**
 * Without `maxpipes`, HAProxy reserves so many descriptors that 20,000 do not allow 8,000 clients.
 */
export const haproxyDefaults = `global
  maxconn 8200
  maxpipes 500
defaults
  timeout connect 5s
  timeout client 1h
  timeout server 1h`

/**
 * Creates a CA and two certificates, and returns the options of `server` and `bind` for mutual TLS.
 * The keys are P-256.
 */
export async function createMutualTls(
  sandbox: Sandbox,
): Promise<{ client: string; server: string }> {
  const cluster = new TestCluster(1, Date.now(), 'P-256')
  const ca = cluster.ca.caCertificatePem
  const caPath = sandbox.write('haproxy-ca.pem', ca)

  const optionsOf = async (side: string): Promise<string> => {
    const { certificatePem, tlsKeyPem } = await cluster.member()
    const path = sandbox.write(`haproxy-${side}.pem`, certificatePem + ca + tlsKeyPem, 0o600)
    return `crt ${path} ca-file ${caPath} verify required`
  }
  // HAProxy would send the request's host as the server name, and require it in the certificate.
  return { client: `${await optionsOf('client')} no-sni-auto`, server: await optionsOf('server') }
}
