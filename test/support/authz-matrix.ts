import { createPublicKey, randomBytes, X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { request as httpsRequest } from 'node:https'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'
import type { NodeRole } from '../../mesh/base/ids.ts'
import { silentLog } from '../../mesh/base/log.ts'
import { issueCertificate, type SigningCa } from '../../mesh/identity/certificate-authority.ts'
import { identityFile, type NodeIdentity } from '../../mesh/identity/node-identity.ts'
import { createCertificateRequest } from '../../mesh/identity/certificate-request.ts'
import { generateNodeKeys } from '../../mesh/identity/keys.ts'
import { clientTlsOptions } from '../../mesh/identity/tls-options.ts'
import {
  encodeControlMessage,
  joinAlpn,
  renewAlpn,
} from '../../mesh/transport/control/control-protocol.ts'
import { Libp2pTransport } from '../../mesh/transport/libp2p/libp2p-transport.ts'
import { EncryptedUdp } from '../../mesh/transport/udp/encrypted-udp.ts'
import type { DialTarget } from '../../mesh/transport/transport.ts'
import { encodeMultistream } from '../../mesh/transport/libp2p/identity-probe.ts'
import {
  encodeSummary,
  encodeSyncRequest,
  recordsProtocol,
  recordSumsProtocol,
} from '../../mesh/wire/discovery-message.ts'
import { encodeMemberSyncRequest, memberSyncProtocol } from '../../mesh/wire/member-sync-message.ts'
import { encodeSwimMessage } from '../../mesh/wire/swim-message.ts'
import { routes } from '../../src/api/routes.ts'
import { systemClock } from '../../src/runtime/system-clock.ts'
import { systemRandom } from '../../src/runtime/system-random.ts'
import { encodeCount, encodeTunnelFrame, frameType } from '../../src/wire/tunnel-frame.ts'
import type { Daemon } from './daemon.ts'
import {
  agreeOnSecurity,
  forge,
  dialTls,
  type Credentials,
} from './load/unauthenticated-clients.ts'

/** Somebody who comes to a port. */
export interface Caller {
  readonly shown: Credentials
  /** Of who once was a member, with what it then holds. */
  readonly member?: Member
}

export type Callers = Readonly<Record<string, Caller>>

/** What a node has on its disk. */
export interface Member {
  readonly identity: NodeIdentity
  readonly gossipKeys: readonly string[]
}

export function memberOf({ options }: Daemon): Member {
  const read = (name: string): unknown =>
    JSON.parse(readFileSync(join(options.dir, 'data', name), 'utf8'))
  const { gossipKeys } = read('members.json') as Pick<Member, 'gossipKeys'>
  return { identity: identityFile.parse(read('identity.json')), gossipKeys }
}

const proved = (member: Member): Caller => ({
  shown: { cert: member.identity.certificatePem, key: member.identity.tlsKeyPem },
  member,
})

interface Cast {
  readonly manager: Member
  readonly worker: Member
  readonly removed: Member
  readonly authority: SigningCa
}

/** Whoever may come to a port, with what it shows there. */
export function callersOf({ manager, worker, removed, authority }: Cast): Callers {
  const issue = ({ identity, gossipKeys }: Member, role: NodeRole, atMs: number): Caller => {
    const { nodeId: node, clusterId, peerId, tlsKeyPem } = identity
    const publicKey = createPublicKey(tlsKeyPem).export({ type: 'spki', format: 'der' })
    const subject = { node, clusterId, role, peerId, publicKey }
    const certificatePem = issueCertificate(authority, subject, atMs)
    return proved({ identity: { ...identity, role, certificatePem }, gossipKeys })
  }
  const dayMs = 24 * 3_600_000
  const { foreign, selfSigned } = forge(new X509Certificate(manager.identity.certificatePem))
  // Whoever was away until its certificate expired missed all changes of the key, too.
  const outdated = { ...manager, gossipKeys: [randomBytes(32).toString('base64')] }
  return {
    manager: proved(manager),
    worker: proved(worker),
    'demoted manager': issue(worker, 'manager', Date.now()),
    removed: proved(removed),
    expired: issue(outdated, 'manager', Date.now() - 91 * dayMs),
    foreign: { shown: foreign },
    'self-signed': { shown: selfSigned },
    none: { shown: {} },
  }
}

/** For an answer, where none is as good as a refusal. */
const patienceMs = 2000

/** What came of one try. */
type Outcome = 'yes' | 'no (403)' | 'cut off'

/** Calls that reach beyond the cluster, or end it. */
const untried = ['/distribution/{*}/json', '/swarm/leave', '/mesh/gossip-key/rotate']

interface Call {
  readonly method: string
  readonly path: string
}

function callsFor(caller: string): Call[] {
  const engine = ['/containers/json', '/images/json', '/volumes', '/exec/x/json', '/no/such/page']
  const known = [...routes, ...engine.map((path) => ({ method: 'GET', path }))]
  // A manager may do it all; what changes something is not tried with its certificate.
  const tried = known.filter(
    ({ method, path }) => caller !== 'manager' || (method === 'GET' && !untried.includes(path)),
  )
  return tried.map(({ method, path }) => ({ method, path: path.replace(/\{\*?\}/, 'web') }))
}

function callApi(host: string, call: Call, credentials: Credentials): Promise<Outcome> {
  return new Promise((resolve) => {
    const request = httpsRequest({
      ...{ ...call, ...credentials, host, port: 2377, agent: false, rejectUnauthorized: false },
      ...{ ALPNProtocols: ['http/1.1'], timeout: 20_000 },
    })
    request.once('response', (response) => {
      resolve(response.statusCode === 403 ? 'no (403)' : 'yes')
      request.destroy()
    })
    request.on('error', () => resolve('cut off'))
    request.end()
  })
}

interface Door {
  readonly port: number
  readonly alpn: string
  readonly payload: Uint8Array | string
  readonly prepare?: (socket: Socket) => Promise<void>
}

async function knockAt(host: string, door: Door, credentials: Credentials): Promise<string> {
  const socket = connect({ host, port: door.port })
  await door.prepare?.(socket)
  const { response: answer } = await dialTls(socket, { ...door, alpn: [door.alpn], credentials })
  return answer.toString('latin1')
}

const isLetIn = (answer: string): Outcome => (answer.length > 0 ? 'yes' : 'cut off')

const mesh: Door = {
  ...{ port: 7946, alpn: 'mesh-libp2p/1', payload: encodeMultistream('/multistream/1.0.0') },
  prepare: agreeOnSecurity,
}

const tunnelDoor = (...payload: Uint8Array[]): Door => {
  return { port: 4789, alpn: 'mesh-tunnel/3', payload: Buffer.concat(payload) }
}

/** Whatever else is said on other connections, a member is answered its ping, and nobody else. */
async function tryTunnel(host: string, credentials: Credentials): Promise<Outcome[]> {
  const ping = encodeTunnelFrame(0, frameType.ping, encodeCount(1))
  const answered = isLetIn(await knockAt(host, tunnelDoor(ping), credentials))
  const others = Object.values(frameType).map(async (type) => {
    const door = tunnelDoor(encodeTunnelFrame(1, type, new Uint8Array(25)))
    return isLetIn(await knockAt(host, door, credentials))
  })
  const outcomes = await Promise.all(others)
  if (answered !== 'yes') return [answered, ...outcomes]
  return [answered, isLetIn(await knockAt(host, tunnelDoor(ping), credentials))]
}

async function transportAs(identity: NodeIdentity, host: string): Promise<Libp2pTransport> {
  const transport = await Libp2pTransport.create(
    { identity, listen: { host, port: 0 }, topics: [], isMember: () => true },
    { clock: systemClock, random: systemRandom, log: silentLog },
  )
  await transport.start()
  return transport
}

function targetOf(daemon: Daemon): DialTarget {
  const { nodeId: node, peerId } = memberOf(daemon).identity
  return { node, peerId, address: `${daemon.address}:7946` }
}

/** What every node answers to members. */
const meshQuestions: readonly (readonly [string, Uint8Array])[] = [
  [recordSumsProtocol, encodeSummary({ salt: 1, sums: [] })],
  [recordsProtocol, encodeSyncRequest({ groups: [], digest: [], sections: [] })],
  [memberSyncProtocol, encodeMemberSyncRequest({ kind: 'compare', fingerprint: 1 })],
]

/** Asks as a member would, over libp2p. */
export async function askMesh(
  to: Daemon,
  { identity }: Member,
  questions = meshQuestions,
): Promise<readonly (Uint8Array | null)[]> {
  const transport = await transportAs(identity, to.address)
  const target = targetOf(to)
  const up = Promise.withResolvers<void>()
  transport.onConnection((_, event) => event === 'up' && up.resolve())
  transport.setTargets([target])
  await Promise.race([up.promise, sleep(patienceMs)])
  const asked = questions.map(([protocol, question]) =>
    transport.request(target.node, protocol, question, patienceMs).catch(() => null),
  )
  const answers = await Promise.all(asked)
  await transport.stop()
  return answers
}

/** Pings by UDP as that node, with the keys that it has. */
async function pingBySwim(to: Daemon, { identity, gossipKeys }: Member): Promise<Outcome> {
  const keys = gossipKeys.map((key) => Buffer.from(key, 'base64'))
  const listen = { host: to.address, port: 0 }
  const datagrams = await EncryptedUdp.open({ listen, keys }, { log: silentLog })
  const address = datagrams.address
  const meta = { gossipAddress: address, controlAddress: address, dataPathAddress: address }
  const sender = { id: identity.nodeId, incarnation: 0, health: 0, meta: { name: 'x', ...meta } }
  const { node: target, address: at } = targetOf(to)
  const answered = new Promise<Outcome>((resolve) => {
    datagrams.onPacket(() => resolve('yes'))
  })
  const ping = encodeSwimMessage({ kind: 'ping', seq: 1, target, sender, updates: [] })
  for (let tries = 0; tries < 3; tries++) datagrams.send(at, ping)
  const outcome = await Promise.race([answered, sleep(patienceMs, 'cut off' as const)])
  await datagrams.close()
  return outcome
}

/** Opens a connection of a member to each port; a promise of each settles when it is ended. */
export async function holdConnections(
  to: Daemon,
  as: NodeIdentity,
): Promise<readonly Promise<unknown>[]> {
  const host = to.address
  const ended: Promise<unknown>[] = []
  for (const [port, alpn] of [
    [2377, 'http/1.1'],
    [4789, 'mesh-tunnel/3'],
  ] as const) {
    const socket = connectTls({ ...clientTlsOptions(as, { alpn: [alpn] }), host, port })
    socket.on('error', () => {}).resume()
    await new Promise((resolve) => socket.once('secureConnect', resolve))
    ended.push(new Promise((resolve) => socket.once('close', resolve)))
  }
  const transport = await transportAs(as, host)
  const [up, down] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  transport.onConnection((_, event) => (event === 'up' ? up : down).resolve())
  transport.setTargets([targetOf(to)])
  await up.promise
  ended.push(down.promise.then(() => transport.stop()))
  return ended
}

async function questions(node: NodeIdentity): Promise<Door[]> {
  const certificateRequest = createCertificateRequest(await generateNodeKeys())
  const addresses = { gossipAddress: ':1', controlAddress: ':2', dataPathAddress: ':3' }
  const machine = { name: 'n9', word: '0123456789abcdef'.repeat(2), ...addresses }
  const more = { availability: 'active', description: {}, secret: 'x'.repeat(25) }
  const asked = { version: 1, certificateRequest }
  return [
    {
      port: 2377,
      alpn: joinAlpn,
      payload: encodeControlMessage({ ...asked, ...machine, ...more }),
    },
    { port: 2377, alpn: renewAlpn, payload: encodeControlMessage({ ...asked, node: node.nodeId }) },
  ]
}

/** Tries everything as each of them; a row that says more than one thing is a fault. */
export async function tryEverything(daemon: Daemon, callers: Callers): Promise<string[]> {
  const host = daemon.address
  const self = memberOf(daemon).identity
  const [joining, renewing] = await questions(self)
  const rows = new Map<string, string[]>()
  const put = (row: string, outcomes: readonly string[]): void => {
    const said = [...new Set(outcomes)].join(', ')
    rows.set(row, [...(rows.get(row) ?? []), said])
  }
  for (const [caller, { shown: credentials, member }] of Object.entries(callers)) {
    const api: string[] = []
    for (const call of callsFor(caller)) api.push(await callApi(host, call, credentials))
    put('every call of the API (2377)', api)
    const asked: string[] = []
    for (const door of [joining, renewing]) {
      const answer = door === undefined ? '' : await knockAt(host, door, credentials)
      asked.push(/"kind":"(refused|removed|wait)"/.test(answer) ? 'asks' : `got ${answer}`)
    }
    put('join with a token, renewal by its own keys (2377)', asked)
    const [answers, pinged] =
      member === undefined
        ? [[], 'cut off']
        : await Promise.all([askMesh(daemon, member), pingBySwim(daemon, member)])
    put('questions of the mesh (7946/tcp)', [
      isLetIn(await knockAt(host, mesh, credentials)),
      ...answers.map((answer) => (answer === null ? 'cut off' : 'yes')),
    ])
    put('pings of the gossip, by its key (7946/udp)', [pinged])
    put('every frame of a tunnel (4789)', await tryTunnel(host, credentials))
  }
  const head = ['', ...Object.keys(callers)]
  const body = [...rows].map(([row, outcomes]) => [row, ...outcomes])
  return [head, head.map(() => '---'), ...body].map((cells) => `| ${cells.join(' | ')} |`)
}
