// Client certificates, and a dynamic file that uses them. The same cases run against meshd and Traefik.
import assert from 'node:assert/strict'
import { generateKeyPairSync, sign, type KeyObject } from 'node:crypto'
import { once } from 'node:events'
import { Agent, createServer, request, type IncomingMessage } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import type { TestContext } from 'node:test'
import { connect, type ConnectionOptions, type TLSSocket } from 'node:tls'
import type { JsonObject } from '#mesh/base/json.ts'
import * as der from '#mesh/identity/der.ts'
import { signatureAlgorithmOf } from '#mesh/identity/sign-der.ts'
import { certificatePem } from '#mesh/identity/pem.ts'
import type { AccessLogFormat } from '#model/edge/route-model.ts'
import { eventually } from '#test/support/eventually.ts'
import { compileLabels } from '../../model/edge/compile-labels.ts'
import { htpasswd } from '../../model/edge/label-cases.ts'
import { EntryFixture } from './entry-fixture.ts'
import { testCertificate, testCredentials } from './test-certificate.ts'

const dayMs = 24 * 3600 * 1000
const attributeIds = {
  DC: '0.9.2342.19200300.100.1.25',
  C: '2.5.4.6',
  ST: '2.5.4.8',
  L: '2.5.4.7',
  O: '2.5.4.10',
  OU: '2.5.4.11',
  SN: '2.5.4.5',
  CN: '2.5.4.3',
}

interface Issued {
  readonly name: der.Der
  readonly privateKey: KeyObject
  readonly pem: string
}

/** Issues a certificate for a name such as `O=a/CN=b`. Without an issuer it signs itself. */
function issue(
  subject: string,
  {
    issuer,
    days = 90,
    extensions = [],
  }: { issuer?: Issued; days?: number; extensions?: der.Der[] },
): Issued {
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const algorithm = signatureAlgorithmOf(privateKey)
  const name = der.sequence(
    ...subject.split('/').map((part) => {
      const [key, value] = part.split('=') as [keyof typeof attributeIds, string]
      return der.set(der.sequence(der.oid(attributeIds[key]), der.utf8(value)))
    }),
  )
  const body = der.sequence(
    der.tagged(0, der.integer(Uint8Array.of(2))),
    der.integer(Uint8Array.of(1, 0, 0, 0, 0, 0, 0, 0, 0)),
    algorithm,
    issuer?.name ?? name,
    der.sequence(der.time(Date.UTC(2020, 0)), der.time(Date.now() + days * dayMs)),
    name,
    der.fromBytes(publicKey.export({ type: 'spki', format: 'der' })),
    ...(extensions.length > 0 ? [der.tagged(3, der.sequence(...extensions))] : []),
  )
  const signature = der.bits(sign('sha256', der.toBytes(body), issuer?.privateKey ?? privateKey))
  const pem = certificatePem(der.toBytes(der.sequence(body, algorithm, signature)))
  return { name, privateKey, pem }
}

const asCa = [der.criticalExtension(der.oids.basicConstraints, der.sequence(der.boolean(true)))]
const usage = (id: string): der.Der =>
  der.nonCriticalExtension(der.oids.extendedKeyUsage, der.sequence(der.oid(id)))
const alternatives = der.sequence(
  der.taggedBytes(6, Buffer.from('spiffe://a/b,c')),
  der.taggedBytes(7, Uint8Array.of(10, 0, 0, 1)),
  der.taggedBytes(7, Uint8Array.of(0xfd, ...new Uint8Array(14), 0xa)),
  der.taggedBytes(1, Buffer.from('a@b.test')),
  der.taggedBytes(2, Buffer.from('x.test')),
)

export const root = issue('DC=org/C=DE/O=Org, Inc/SN=77/CN=Root', { extensions: asCa })
export const otherRoot = issue('CN=Other', { extensions: asCa })
const intermediate = issue('CN=Team', { issuer: root, extensions: asCa })

function clientOf(leaf: Issued, ...chain: Issued[]): ConnectionOptions {
  const cert = [leaf, ...chain].map(({ pem }) => pem).join('')
  return { cert, key: leaf.privateKey.export({ type: 'pkcs8', format: 'pem' }) }
}

const ann = issue('DC=org/DC=ex/C=FR/ST=S/L=Zürich/O=O1/O=O2/OU=U/SN=5/CN=ann (*~)', {
  issuer: intermediate,
  extensions: [der.nonCriticalExtension(der.oids.subjectAltName, alternatives)],
})
const bob = issue('O=O1/CN=bob', { issuer: root, extensions: [usage(der.oids.clientAuth)] })

/** What each kind of client presents. */
export const clients = {
  none: {},
  bob: clientOf(bob),
  ann: clientOf(ann, intermediate),
  foreign: clientOf(issue('CN=foreign', { issuer: otherRoot })),
  expired: clientOf(issue('CN=expired', { issuer: root, days: -1 })),
  server: clientOf(issue('CN=server', { issuer: root, extensions: [usage(der.oids.serverAuth)] })),
  issuedByLeaf: clientOf(issue('CN=eve', { issuer: bob }), bob),
} satisfies Record<string, ConnectionOptions>

const everyone = Object.keys(clients)
const clientAuth = (clientAuthType: string, ca = root) => ({
  clientAuth: { caFiles: [ca.pem], clientAuthType },
})

/** By the first label of a host: its TLS options, and the clients that they admit. */
export const modes: Readonly<Record<string, readonly [JsonObject, readonly string[]]>> = {
  never: [clientAuth('NoClientCert'), everyone],
  request: [clientAuth('RequestClientCert'), everyone],
  any: [{ clientAuth: { clientAuthType: 'RequireAnyClientCert' } }, everyone.slice(1)],
  optional: [clientAuth('VerifyClientCertIfGiven'), ['none', 'bob', 'ann']],
  strict: [clientAuth('RequireAndVerifyClientCert'), ['bob', 'ann']],
  implied: [{ clientAuth: { caFiles: [otherRoot.pem, root.pem] } }, ['bob', 'ann', 'foreign']],
  team: [clientAuth('RequireAndVerifyClientCert', intermediate), ['ann']],
}

const task = createServer(({ headers }, response) => {
  const { 'x-forwarded-tls-client-cert': pem, 'x-forwarded-tls-client-cert-info': info } = headers
  response.end(JSON.stringify({ pem, info }))
})
// Without a host, the port is known at once.
task.listen(0).unref()
const taskAddress = `127.0.0.1:${(task.address() as AddressInfo).port}`

/** Builds a router to the task, which responds with the fields of `passTLSClientCert`. */
export const routerOf = (rule: string, options?: string): JsonObject => ({
  rule,
  service: 'app',
  middlewares: ['pass'],
  tls: options === undefined ? {} : { options },
})

const nameParts = Object.fromEntries(
  'country province locality organization commonName serialNumber domainComponent'
    .split(' ')
    .map((name) => [name, true]),
)
const info = {
  ...{ notAfter: true, notBefore: true, sans: true, serialNumber: true },
  subject: { ...nameParts, organizationalUnit: true },
  issuer: nameParts,
}

/** Returns a file with `MODE.test` for each mode, `open.test`, `modern.test`, `login.test` and the additions. */
export const dynamicFile = (
  more: { routers?: JsonObject; options?: JsonObject; tcp?: JsonObject } = {},
): JsonObject => ({
  http: {
    routers: {
      ...Object.fromEntries(
        [...Object.keys(modes), 'modern'].map((name) => [
          name,
          routerOf(`Host(\`${name}.test\`)`, name),
        ]),
      ),
      open: routerOf('Host(`open.test`)'),
      login: { ...routerOf('Host(`login.test`)'), middlewares: ['login'] },
      ...more.routers,
    },
    services: { app: { loadBalancer: { servers: [{ url: `http://${taskAddress}` }] } } },
    middlewares: {
      pass: { passTLSClientCert: { pem: true, info } },
      login: { basicAuth: { users: [htpasswd] } },
    },
  },
  ...(more.tcp && {
    tcp: {
      routers: more.tcp,
      services: { raw: { loadBalancer: { servers: [{ address: taskAddress }] } } },
    },
  }),
  tls: {
    options: {
      ...Object.fromEntries(Object.entries(modes).map(([name, [options]]) => [name, options])),
      modern: { minVersion: 'VersionTLS13' },
      ...more.options,
    },
  },
})

/** Compiles a dynamic file, and gives its routes to the edge. */
export async function applyFile(
  edge: EntryFixture,
  Dynamic: JsonObject,
  AccessLogFormat?: AccessLogFormat,
): Promise<void> {
  const EntryPoints = [{ Name: 'main', Protocol: 'tcp', Port: edge.port }] as const
  const { routes, upstreams } = compileLabels(
    {},
    { EntryPoints, Dynamic, ...(AccessLogFormat && { AccessLogFormat }) },
  )
  const { udp: _udp, entryPoints: _entryPoints, ...served } = routes
  const endpoints = [
    {
      task: 'app',
      node: edge.node.id,
      generation: 0,
      targetPort: Number(taskAddress.split(':')[1]),
      preferred: true,
      server: { host: '127.0.0.1' },
    },
  ]
  const tasks = Object.fromEntries(upstreams.map(({ key }) => [key, taskAddress]))
  await edge.route({ ...served, tasks, upstream: { endpoints } })
}

/** Starts an edge with one certificate for all names, as a browser needs to reuse a connection. */
export async function startEdge(
  t: TestContext,
  Dynamic = dynamicFile(),
  format?: AccessLogFormat,
): Promise<EntryFixture> {
  const edge = await EntryFixture.open(t)
  edge.setCredentials(testCredentials(testCertificate('all', '*.test')))
  await applyFile(edge, Dynamic, format)
  return edge
}

/** Takes the lines of the access log file, as the main thread does, until there are `count`. */
export const accessLinesOf = ({ node }: EntryFixture, count: number): Promise<string[]> =>
  eventually(() => {
    node.worker.receive({ kind: 'access-text-taken' })
    const texts = node.messages.flatMap((one) => (one.kind === 'access-text' ? one.text : []))
    const lines = texts.join('').split('\n').slice(0, -1)
    assert.equal(lines.length, count)
    return lines
  })

/** Where a proxy listens. */
export interface TlsProxy {
  readonly host: string
  readonly port: number
}

export const addressOf = ({ node, port }: EntryFixture): TlsProxy => ({ host: node.address, port })

/** A connection to a proxy, for requests to any host. */
export class TlsClient implements Disposable {
  readonly socket: TLSSocket
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 1 })

  constructor(proxy: TlsProxy, servername: string, options: ConnectionOptions = {}) {
    this.socket = connect({ ...proxy, servername, rejectUnauthorized: false, ...options })
    this.socket.on('error', () => {})
    this.#agent.createConnection = () => this.socket
  }

  /** Sends a request over HTTP/1.1. The status is 0 if the connection fails. */
  async get(host: string, path = '/', headers = {}): Promise<{ status: number; body: string }> {
    try {
      const outgoing = request({ agent: this.#agent, path, headers: { host, ...headers } }).end()
      const [response] = (await once(
        outgoing.on('error', () => {}),
        'response',
      )) as [IncomingMessage]
      return { status: response.statusCode ?? 0, body: await text(response) }
    } catch {
      return { status: 0, body: '' }
    }
  }

  [Symbol.dispose](): void {
    this.socket.destroy()
  }
}

/** Sends one request on a new connection. */
export async function getOnce(
  proxy: TlsProxy,
  name: string,
  options: ConnectionOptions = {},
  host = name,
): Promise<{ status: number; body: string }> {
  using client = new TlsClient(proxy, name, options)
  return await client.get(host)
}

/** Returns the names of the clients that get a response of the task for a host. */
export async function admittedBy(
  proxy: TlsProxy,
  host: string,
  options: ConnectionOptions,
): Promise<string[]> {
  const admitted: string[] = []
  for (const [name, client] of Object.entries(clients)) {
    const { status } = await getOnce(proxy, host, { ...client, ...options })
    if (status !== 0) admitted.push(status === 200 ? name : `${name}: ${status}`)
  }
  return admitted
}

/** An HTTP/2 connection, for requests to any host. */
export function openHttp2(
  t: TestContext,
  { host, port }: TlsProxy,
  servername: string,
  options: ConnectionOptions = {},
) {
  const session = connectHttp2(`https://${host}:${port}`, {
    servername,
    rejectUnauthorized: false,
    ...options,
  } as object)
  session.on('error', () => {})
  t.after(() => session.destroy())
  const statusOf = async (authority: string, path = '/'): Promise<unknown> => {
    const stream = session.request({ ':authority': authority, ':path': path })
    const [headers] = (await once(stream, 'response')) as [Record<string, unknown>]
    await text(stream)
    return headers[':status']
  }
  return { session, statusOf }
}
