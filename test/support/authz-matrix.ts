// Probes every port of a daemon with every kind of credential, and builds the authorization matrix
// that the documentation shows.
import { createPublicKey, randomBytes, X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { request as httpsRequest } from 'node:https'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'
import type { NodeRole } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { issueCertificate, type SigningCa } from '#mesh/identity/certificate-authority.ts'
import { identityFile, type NodeIdentity } from '#mesh/identity/node-identity.ts'
import { createCertificateRequest } from '#mesh/identity/certificate-request.ts'
import { generateNodeKeys } from '#mesh/identity/keys.ts'
import { clientTlsOptions } from '#mesh/identity/tls-options.ts'
import {
  encodeControlMessage,
  joinAlpn,
  renewAlpn,
  successionAlpn,
} from '#mesh/transport/control/control-protocol.ts'
import { Libp2pTransport } from '#mesh/transport/libp2p/libp2p-transport.ts'
import { EncryptedUdp } from '#mesh/transport/udp/encrypted-udp.ts'
import type { DialTarget } from '#mesh/transport/transport.ts'
import { dialerAlpn, encodeMultistream } from '#mesh/transport/libp2p/identity-probe.ts'
import {
  encodeSyncRequest,
  recordSumsProtocol,
  recordsProtocol,
  summaryCodec,
} from '#mesh/wire/discovery-message.ts'
import { encodeMemberSyncRequest, memberSyncProtocol } from '#mesh/wire/member-sync-message.ts'
import { encodeSwimMessage } from '#mesh/wire/swim-message.ts'
import { routes } from '#api/routes.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { encodeCount, encodeTunnelFrame, frameType } from '#ingress/tunnel/tunnel-frame.ts'
import type { Daemon } from './daemon.ts'
import {
  agreeOnSecurity,
  forge,
  dialTls,
  type Credentials,
} from './load/unauthenticated-clients.ts'

/** A client of the cluster's ports, and the credentials that it presents. */
export interface Principal {
  readonly credentials: Credentials
  /** Set for a current or former member. */
  readonly member?: MemberSecrets
}

/** Principals by the name of their column in the matrix. */
export type Principals = Readonly<Record<string, Principal>>

/** The keys in a node's data directory. */
export interface MemberSecrets {
  readonly identity: NodeIdentity
  readonly gossipKeys: readonly string[]
}

/** Reads a daemon's identity and gossip keys from its data directory. */
export function memberOf({ options }: Daemon): MemberSecrets {
  const read = (name: string): unknown =>
    JSON.parse(readFileSync(join(options.dir, 'data', name), 'utf8'))
  const { gossipKeys } = read('members.json') as Pick<MemberSecrets, 'gossipKeys'>
  return { identity: identityFile.parse(read('identity.json')), gossipKeys }
}

const asPrincipal = (member: MemberSecrets): Principal => ({
  credentials: { cert: member.identity.certificatePem, key: member.identity.tlsKeyPem },
  member,
})

interface ClusterSecrets {
  readonly manager: MemberSecrets
  readonly worker: MemberSecrets
  readonly removed: MemberSecrets
  readonly ca: SigningCa
}

/** Creates one principal for each column: valid, outdated, forged and missing credentials. */
export function createPrincipals({ manager, worker, removed, ca }: ClusterSecrets): Principals {
  const issue = (
    { identity, gossipKeys }: MemberSecrets,
    role: NodeRole,
    atMs: number,
  ): Principal => {
    const { nodeId: node, clusterId, peerId, tlsKeyPem } = identity
    const publicKey = createPublicKey(tlsKeyPem).export({ type: 'spki', format: 'der' })
    const subject = { node, clusterId, role, peerId, publicKey }
    const certificatePem = issueCertificate(ca, subject, atMs)
    return asPrincipal({ identity: { ...identity, role, certificatePem }, gossipKeys })
  }
  const dayMs = 24 * 3_600_000
  const { foreign, selfSigned } = forge(new X509Certificate(manager.identity.certificatePem))
  // A node that was offline until its certificate expired has also missed the gossip key rotations.
  const outdated = { ...manager, gossipKeys: [randomBytes(32).toString('base64')] }
  return {
    manager: asPrincipal(manager),
    worker: asPrincipal(worker),
    'demoted manager': issue(worker, 'manager', Date.now()),
    removed: asPrincipal(removed),
    expired: issue(outdated, 'manager', Date.now() - 91 * dayMs),
    foreign: { credentials: foreign },
    'self-signed': { credentials: selfSigned },
    none: { credentials: {} },
  }
}

/** No response within this time counts as a rejection. */
const responseTimeoutMs = 2000

/** The result of one probe, as the matrix shows it. */
type Outcome = 'yes' | 'no (403)' | 'cut off'

/** Requests that contact a registry or disrupt the cluster. */
const skippedForManager = ['/distribution/{*}/json', '/swarm/leave']

/** It has a row of its own. For an unknown service, it has no effect. */
const wakePath = '/mesh/traffic/wake/{}'

interface ApiRequest {
  readonly method: string
  readonly path: string
}

function requestsFor(caller: string): ApiRequest[] {
  const engine = ['/containers/json', '/images/json', '/volumes', '/exec/x/json', '/no/such/page']
  const others = routes.filter(({ path }) => path !== wakePath)
  const known = [...others, ...engine.map((path) => ({ method: 'GET', path }))]
  // A manager is authorized for everything, so only requests without effects are sent as one.
  const tried = known.filter(
    ({ method, path }) =>
      caller !== 'manager' || (method === 'GET' && !skippedForManager.includes(path)),
  )
  return tried.map(({ method, path }) => ({ method, path: path.replace(/\{\*?\}/, 'web') }))
}

function callApi(host: string, call: ApiRequest, credentials: Credentials): Promise<Outcome> {
  return new Promise((resolve) => {
    const options = {
      ...call,
      ...credentials,
      host,
      port: 2377,
      agent: false,
      rejectUnauthorized: false,
      ALPNProtocols: ['http/1.1'],
      timeout: 20_000,
    }
    const request = httpsRequest(options)
    request.once('response', (response) => {
      resolve(response.statusCode === 403 ? 'no (403)' : 'yes')
      request.destroy()
    })
    request.on('error', () => resolve('cut off'))
    request.end()
  })
}

interface TlsProbe {
  readonly port: number
  readonly alpn: string | readonly string[]
  readonly payload: Uint8Array | string
  readonly prepare?: (socket: Socket) => Promise<void>
}

async function sendProbe(host: string, probe: TlsProbe, credentials: Credentials): Promise<string> {
  const socket = connect({ host, port: probe.port })
  await probe.prepare?.(socket)
  const { response } = await dialTls(socket, {
    ...probe,
    alpn: [probe.alpn].flat(),
    credentials,
  })
  return response.toString('latin1')
}

const outcomeOf = (response: string): Outcome => (response.length > 0 ? 'yes' : 'cut off')

const libp2pProbe: TlsProbe = {
  port: 7946,
  alpn: dialerAlpn(productVersion),
  payload: encodeMultistream('/multistream/1.0.0'),
  prepare: agreeOnSecurity,
}

const tunnelProbe = (...payload: Uint8Array[]): TlsProbe => {
  return { port: 4789, alpn: 'mesh-tunnel/3', payload: Buffer.concat(payload) }
}

/** Only a member gets a reply to its ping, also after arbitrary frames on other connections. */
async function tryTunnel(host: string, credentials: Credentials): Promise<Outcome[]> {
  const ping = encodeTunnelFrame(0, frameType.ping, encodeCount(1))
  const replied = outcomeOf(await sendProbe(host, tunnelProbe(ping), credentials))
  const others = Object.values(frameType).map(async (type) => {
    const probe = tunnelProbe(encodeTunnelFrame(1, type, new Uint8Array(25)))
    return outcomeOf(await sendProbe(host, probe, credentials))
  })
  const outcomes = await Promise.all(others)
  if (replied !== 'yes') return [replied, ...outcomes]
  return [replied, outcomeOf(await sendProbe(host, tunnelProbe(ping), credentials))]
}

async function transportAs(identity: NodeIdentity, host: string): Promise<Libp2pTransport> {
  const transport = await Libp2pTransport.create(
    {
      identity,
      listen: { host, port: 0 },
      topics: [],
      isMember: () => true,
      version: productVersion,
    },
    { clock: systemClock, random: systemRandom, log: silentLog },
  )
  await transport.start()
  return transport
}

function targetOf(daemon: Daemon): DialTarget {
  const { nodeId: node, peerId } = memberOf(daemon).identity
  return { node, peerId, address: `${daemon.address}:7946` }
}

/** Requests that every node serves to members. */
const meshRequests: readonly (readonly [string, Uint8Array])[] = [
  [recordSumsProtocol, summaryCodec.encode({ salt: 1, sums: [] })],
  [recordsProtocol, encodeSyncRequest({ groups: [], digest: [], ranges: [] })],
  [memberSyncProtocol, encodeMemberSyncRequest({ kind: 'compare', fingerprint: 1 })],
]

/** Sends requests over libp2p with a member's identity. A failed request gives null. */
export async function sendMeshRequests(
  to: Daemon,
  { identity }: MemberSecrets,
  requests = meshRequests,
): Promise<readonly (Uint8Array | null)[]> {
  const transport = await transportAs(identity, to.address)
  const target = targetOf(to)
  const up = Promise.withResolvers<void>()
  transport.onConnection((_, event) => event === 'up' && up.resolve())
  transport.setTargets([target])
  await Promise.race([up.promise, sleep(responseTimeoutMs)])
  const pending = requests.map(([protocol, payload]) =>
    transport.request(target.node, protocol, payload, responseTimeoutMs).catch(() => null),
  )
  const responses = await Promise.all(pending)
  await transport.stop()
  return responses
}

/** Sends a SWIM ping as that node, encrypted with its gossip keys. */
async function pingBySwim(to: Daemon, { identity, gossipKeys }: MemberSecrets): Promise<Outcome> {
  const keys = gossipKeys.map((key) => Buffer.from(key, 'base64'))
  const listen = { host: to.address, port: 0 }
  const datagrams = await EncryptedUdp.open({ listen, keys }, { log: silentLog })
  const sender = { id: identity.nodeId, incarnation: 0, health: 0 }
  const { node: target, address: at } = targetOf(to)
  const replied = new Promise<Outcome>((resolve) => {
    datagrams.onPacket(() => resolve('yes'))
  })
  const ping = encodeSwimMessage({ kind: 'ping', seq: 1, target, sender, updates: [] })
  for (let attempt = 0; attempt < 3; attempt++) datagrams.send(at, ping)
  const outcome = await Promise.race([replied, sleep(responseTimeoutMs, 'cut off' as const)])
  await datagrams.close()
  return outcome
}

/**
 * Opens a connection to each TCP port. Each returned promise resolves when its connection closes.
 */
export async function holdConnections(
  to: Daemon,
  identity: NodeIdentity,
): Promise<readonly Promise<unknown>[]> {
  const host = to.address
  const ended: Promise<unknown>[] = []
  for (const [port, alpn] of [
    [2377, 'http/1.1'],
    [4789, 'mesh-tunnel/3'],
  ] as const) {
    // OpenSSL rejects the delegated certificate of the data path.
    const options = { ...clientTlsOptions(identity, { alpn: [alpn] }), rejectUnauthorized: false }
    const socket = connectTls({ ...options, host, port })
    socket.on('error', () => {}).resume()
    await new Promise((resolve) => socket.once('secureConnect', resolve))
    ended.push(new Promise((resolve) => socket.once('close', resolve)))
  }
  const transport = await transportAs(identity, host)
  const up = Promise.withResolvers<void>()
  const down = Promise.withResolvers<void>()
  transport.onConnection((_, event) => (event === 'up' ? up : down).resolve())
  transport.setTargets([targetOf(to)])
  await up.promise
  ended.push(down.promise.then(() => transport.stop()))
  return ended
}

async function controlProbes(node: NodeIdentity): Promise<TlsProbe[]> {
  const certificateRequest = createCertificateRequest(await generateNodeKeys())
  const addresses = { gossipAddress: ':1', controlAddress: ':2', dataPathAddress: ':3' }
  const machine = { name: 'n9', nonce: '0123456789abcdef'.repeat(2), ...addresses }
  const more = { availability: 'active', description: {}, secret: 'x'.repeat(25) }
  const joining = { version: 2, certificateRequest, ...machine, ...more, nowMs: Date.now() }
  return [
    {
      port: 2377,
      alpn: joinAlpn,
      payload: encodeControlMessage(joining),
    },
    {
      port: 2377,
      alpn: renewAlpn,
      payload: encodeControlMessage({ version: 1, certificateRequest, node: node.nodeId }),
    },
    {
      port: 2377,
      alpn: successionAlpn,
      payload: encodeControlMessage({ clusterId: node.clusterId }),
    },
  ]
}

/** Returns the matrix as lines of Markdown. A cell with several outcomes indicates a bug. */
export async function buildAuthzMatrix(daemon: Daemon, callers: Principals): Promise<string[]> {
  const host = daemon.address
  const self = memberOf(daemon).identity
  const probes = await controlProbes(self)
  const rows = new Map<string, string[]>()
  const put = (row: string, outcomes: readonly string[]): void => {
    const cell = [...new Set(outcomes)].join(', ')
    rows.set(row, [...(rows.get(row) ?? []), cell])
  }
  for (const [caller, { credentials, member }] of Object.entries(callers)) {
    const api: string[] = []
    for (const call of requestsFor(caller)) api.push(await callApi(host, call, credentials))
    put('API requests (2377)', api)
    const wake = { method: 'POST', path: wakePath.replace('{}', 'web') }
    put('waking a sleeping service (2377)', [await callApi(host, wake, credentials)])
    const controlOutcomes: string[] = []
    for (const probe of probes) {
      const response = await sendProbe(host, probe, credentials)
      controlOutcomes.push(
        /"kind":"(refused|removed|wait|member)"/.test(response) ? 'may try' : `got ${response}`,
      )
    }
    put('join, renewal and succession requests (2377)', controlOutcomes)
    const [responses, pinged] =
      member === undefined
        ? [[], 'cut off']
        : await Promise.all([sendMeshRequests(daemon, member), pingBySwim(daemon, member)])
    put('libp2p requests (7946/tcp)', [
      outcomeOf(await sendProbe(host, libp2pProbe, credentials)),
      ...responses.map((response) => (response === null ? 'cut off' : 'yes')),
    ])
    put('SWIM pings (7946/udp)', [pinged])
    put('tunnel frames (4789)', await tryTunnel(host, credentials))
  }
  const head = ['', ...Object.keys(callers)]
  const body = [...rows].map(([row, outcomes]) => [row, ...outcomes])
  return [head, head.map(() => '---'), ...body].map((cells) => `| ${cells.join(' | ')} |`)
}
