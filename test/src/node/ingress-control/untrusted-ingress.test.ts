// The daemon's side against a scripted ingress that sends well-formed lies.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { decodeJson, encodeFrame, encodeJson, FrameSplitter, isRefused } from '#mesh/wire/frames.ts'
import { IngressLink } from '#node/ingress-control/ingress-link.ts'
import { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import { signTable, verifyTable } from '#node/ingress-control/table-signature.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import {
  controlRevision,
  toIngressSchema,
  type FromIngress,
  type ToIngress,
} from '#wire/ingress-message.ts'
import { applyNetworkDelta, diffNetworks } from '#wire/tables/network-delta.ts'
import type { NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'
import { supervisorOptions } from '#test/integration/ingress/supervisor-options.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { buildTable } from '#test/src/ingress/test-routes.ts'
import { waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const identity = await new TestCluster().member()
const self = identity.nodeId
const { signingKey } = supervisorOptions
const container = { id: 'c', node: self, address: '10.0.1.5', state: 'ready', names: [] } as const
const network: OverlayNetwork = {
  id: 'n',
  name: 'back',
  subnet: '10.0.1.0/24',
  gateway: '10.0.1.1',
  isInternal: true,
  isAttachable: true,
  ranges: [],
  endpoints: [{ ...container, dnsServers: ['127.0.0.11'], resolverPid: 77 }],
  services: [{ id: 's', name: 'web', aliases: [], vip: '10.0.1.2' }],
}
const table: NetworkTable = { version: 1, catalogIndex: 5, self, networks: [network] }
const signed = signTable(table, signingKey)
const changed = (fields: Partial<OverlayNetwork>): NetworkTable => ({
  ...signed,
  networks: [{ ...network, ...fields }],
})

type ReadyFields = Partial<FromIngress & { kind: 'ready' }>

/** Has a daemon's part connect to a server of this process, which sends these fields in `ready`. */
async function serve<Part>(
  fields: ReadyFields,
  start: (options: Parameters<typeof IngressSupervisor.start>[0]) => Promise<Part>,
) {
  const dataDir = mkdtempSync(join(tmpdir(), 'untrusted-'))
  const options = { ...supervisorOptions, dataDir, dataPathPort: 1, clock: new FakeClock() }
  const server = createServer().listen(join(dataDir, 'ingress.sock'))
  const started = start(options)
  const [socket] = (await once(server, 'connection')) as [Socket]
  const send = (message: FromIngress): void => void socket.write(encodeFrame(encodeJson(message)))
  const received: ToIngress[] = []
  const splitter = new FrameSplitter(2 ** 20)
  socket.on('data', (chunk: Buffer) => {
    const payloads = splitter.push(chunk)
    assert.ok(!isRefused(payloads))
    received.push(...payloads.map((it) => decodeJson(toIngressSchema, it) as ToIngress))
  })
  const { listenAddr, publishAddr, dataPathPort, workers, engine } = options
  const settings = { listenAddr, publishAddr, dataPathPort, workers, engine }
  const build = { version: productVersion, revision: controlRevision, settings }
  send({ kind: 'ready', ...build, pid: 1, engine, sockets: [], isRetired: false, ...fields })
  const close = (): void => {
    server.close()
    rmSync(dataDir, { recursive: true })
  }
  return { part: await started, send, received, close }
}

async function adopt(t: TestContext, fields: ReadyFields) {
  const {
    part: supervisor,
    send,
    received,
    close,
  } = await serve(fields, (options) => IngressSupervisor.start(options))
  t.after(async () => {
    await supervisor.stop({ leaveRunning: true })
    close()
  })
  return { supervisor, send, received }
}

test('the daemon believes neither the pid, the texts, the peers nor the networks of an ingress', async (t) => {
  const networks = changed({ isInternal: false })
  const { supervisor, send } = await adopt(t, { engine: '\u001B[2J'.repeat(1000), networks })
  assert.equal(supervisor.pid, process.pid)
  assert.match(supervisor.engine, /^( \[2J){128}$/)
  assert.equal(supervisor.networks, null)
  const peer = nodeId('p'.repeat(25))
  const unknown = nodeId('s'.repeat(25))
  supervisor.setRoutes(
    buildTable(self, { port: 1, peers: [{ node: peer, address: '10.0.0.2:1' }] }),
  )
  const reported: string[] = []
  supervisor.onPeerStatus((node) => reported.push(node))
  for (const node of [unknown, peer]) send({ kind: 'peer-status', node, isReachable: false })
  await waitFor('the peer is reported', () => reported.includes(peer))
  assert.deepEqual(reported, [peer])
})

test('an ingress gets no key of the node, and hands a genuine table to the next daemon', async (t) => {
  const { supervisor, received } = await adopt(t, { networks: signed })
  assert.deepEqual(supervisor.networks, table)
  supervisor.setIdentity(identity)
  await waitFor('the identity has arrived', () => received.some(({ kind }) => kind === 'identity'))
  const sent = received.find((message) => message.kind === 'identity')?.identity
  assert.match(sent?.tlsKeyPem ?? '', /PRIVATE KEY/)
  assert.notEqual(sent?.tlsKeyPem, identity.tlsKeyPem)
})

test('an ingress of another revision gets whole route tables, and no deltas', async (t) => {
  const kinds = []
  for (const revision of [controlRevision - 1, controlRevision]) {
    const {
      part: link,
      received,
      close,
    } = await serve({ revision }, (options) =>
      IngressLink.connect({ ...options, version: productVersion }),
    )
    t.after(() => {
      link?.close()
      close()
    })
    for (const port of [1, 2]) link?.sendRoutes(buildTable(self, { port }))
    await waitFor('the greeting and both tables have arrived', () => received.length === 3)
    kinds.push(received[2]?.kind)
  }
  assert.deepEqual(kinds, ['routes', 'routes-changed'])
})

test('the signature covers what changes the host, and survives a delta', () => {
  const forged: NetworkTable[] = [
    table,
    { ...signed, catalogIndex: 6 },
    { ...signed, nameServers: ['192.0.2.1'] },
    changed({ subnet: '10.0.0.0/8' }),
    changed({ name: 'other' }),
    changed({ endpoints: [{ ...container, dnsServers: ['127.0.0.11'], resolverPid: 1 }] }),
  ]
  for (const each of forged) assert.equal(verifyTable(each, signingKey), null)
  const outside = changed({
    endpoints: [...network.endpoints, { ...container, address: '192.0.2.1' }],
    services: [...network.services, { id: 't', name: 'x', aliases: [], vip: network.gateway }],
  })
  assert.deepEqual(verifyTable(outside, signingKey), table)
  const next = signTable(
    { ...table, networks: [network, { ...network, id: 'a', name: 'a' }] },
    signingKey,
  )
  assert.notEqual(
    verifyTable(applyNetworkDelta(signed, diffNetworks(signed, next)), signingKey),
    null,
  )
})
