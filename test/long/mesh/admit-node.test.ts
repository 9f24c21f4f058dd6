import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { createCertificateRequest } from '#mesh/identity/certificate-request.ts'
import { caDigest, formatJoinToken } from '#mesh/identity/join-token.ts'
import { delegateDataPath } from '#mesh/identity/data-path-certificate.ts'
import { certifiedKeyType, generateKeyPem } from '#mesh/identity/key-types.ts'
import { generateNodeKeys } from '#mesh/identity/keys.ts'
import { joinCluster } from '#mesh/node/pki/join-cluster.ts'
import { startReachabilityResponder } from '#mesh/transport/control/reachability.ts'
import { requestJoin, type JoinOptions } from '#mesh/transport/control/join-client.ts'
import { explainFault } from '#meshd/lifecycle/explain-fault.ts'
import type { Node } from '#model/docker.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { nodeView } from '#model/node.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { silentLog } from '#mesh/base/log.ts'
import { waitFor } from '#test/support/eventually.ts'
import { RealNodes } from '#test/mesh/node/real-nodes.ts'

const nonce = '0123456789abcdef'.repeat(2)

type Request = ReturnType<JoinOptions['request']>

async function requestOf(host: string): Promise<Request> {
  return {
    certificateRequest: createCertificateRequest(await generateNodeKeys()),
    name: 'n2',
    gossipAddress: `${host}:7946`,
    controlAddress: `${host}:2377`,
    dataPathAddress: `${host}:4789`,
    nonce,
    availability: 'active',
    description: {},
  }
}

function targetOf(cluster: RealNodes, role: 'manager' | 'worker') {
  const ca = meshPolicy.clusterCa(cluster.get(1).view)
  assert.ok(ca !== null)
  const digest = caDigest(ca.caCertificatePem)
  const token = formatJoinToken({ caDigest: digest, secret: ca.joinSecrets[role] })
  return { token, host: cluster.hostOf(1), port: 2377, timeoutMs: 10_000 }
}

async function joinClient(cluster: RealNodes, role: 'manager' | 'worker' = 'worker') {
  const to = targetOf(cluster, role)
  return (request: unknown, clock = systemClock) =>
    requestJoin({ ...to, clock, request: () => request as Request })
}

const refusedFor = (reason: RegExp) => (error: unknown) => {
  assert.match(JSON.stringify((error as { fault?: unknown }).fault ?? String(error)), reason)
  return true
}

test('refuses a false address, name, clock or CSR, and ignores a claimed role', async () => {
  await using cluster = new RealNodes()
  await cluster.bootstrap()
  const join = await joinClient(cluster)
  const unreachable = (node: number) => new RegExp(`cannot reach ${cluster.hostOf(node)}:2377/tcp`)
  const honest = await requestOf(cluster.hostOf(2))

  const joinAsManager = await joinClient(cluster, 'manager')
  await assert.rejects(joinAsManager(honest), refusedFor(unreachable(2)))
  const elsewhere = await requestOf(cluster.hostOf(1))
  await assert.rejects(joinAsManager(elsewhere), refusedFor(unreachable(1)))
  const remote = await requestOf('192.0.2.7')
  await assert.rejects(join(remote), refusedFor(/advertises the loopback address/))
  const { nonce: _, ...withoutNonce } = honest
  await assert.rejects(join(withoutNonce), refusedFor(/ended before a complete message/))
  await assert.rejects(join({ ...honest, name: 'n2\u001b[2J' }), refusedFor(/ended before/))

  const early = { ...systemClock, nowMs: () => Date.now() + 3 * 3600 * 1000 }
  await assert.rejects(
    join(honest, early),
    refusedFor(/clocks-differ.*180 minutes ahead of that of/),
  )
  assert.equal(cluster.get(1).view.list('node').length, 1, 'no node was admitted')

  const others = createCertificateRequest(await generateNodeKeys())
  const { publicKey } = honest.certificateRequest
  const mixed = { ...others, publicKey }
  await assert.rejects(join({ ...honest, certificateRequest: mixed }), refusedFor(/proof|key/))
  const huge = { ...others, publicKey: 'A'.repeat(12_000) }
  await assert.rejects(join({ ...honest, certificateRequest: huge }), refusedFor(/ended before/))

  const ports = { host: cluster.hostOf(2), tcpPorts: [2377, 7946, 4789], udpPort: 7946 }
  await using scope = new AsyncDisposableStack()
  scope.use(await startReachabilityResponder({ ...ports, nonce }))
  const description = { Hostname: 'n1', Spec: { Role: 'manager' }, Platform: 'linux', Engine: 7 }
  const { accepted } = await join({ ...honest, role: 'manager', description })
  assert.deepEqual([accepted.role, accepted.warning], ['worker', undefined])
  const stored = cluster.get(1).view.get('node', accepted.nodeId)
  assert.ok(stored !== undefined)
  const { Spec, Description } = stored.body as unknown as Node
  assert.equal(Spec.Role, 'worker')
  assert.equal(Description.Hostname, 'n2')
  assert.deepEqual(nodeView(stored).platform, { os: '', architecture: '' })
})

test('admits a worker with closed ports as outbound only, and blocked UDP with a warning', async () => {
  await using cluster = new RealNodes('127.0.52')
  await cluster.bootstrap()
  const join = await joinClient(cluster)
  const markOf = (id: string) =>
    nodeView(cluster.get(1).view.get('node', id) ?? assert.fail()).mesh.OutboundOnly

  const { accepted } = await join(await requestOf(cluster.hostOf(2)))
  assert.match(accepted.warning ?? '', /cannot reach .*:4789\/tcp .*outbound only/)
  assert.equal(markOf(accepted.nodeId), true)

  const ports = { host: cluster.hostOf(3), tcpPorts: [2377, 7946, 4789], udpPort: 7947 }
  await using scope = new AsyncDisposableStack()
  scope.use(await startReachabilityResponder({ ...ports, nonce }))
  const joinAsManager = await joinClient(cluster, 'manager')
  const manager = (await joinAsManager(await requestOf(cluster.hostOf(3)))).accepted
  assert.match(manager.warning ?? '', /cannot reach [^,]*:7946\/udp [^,]*; the node has joined/)
  assert.equal(markOf(manager.nodeId), undefined)
})

test('a worker that cannot be dialled joins only if it can dial the data path of a manager', async () => {
  await using cluster = new RealNodes('127.0.53')
  await cluster.bootstrap()
  const request = await requestOf(cluster.hostOf(2))
  const join = () =>
    joinCluster(targetOf(cluster, 'worker'), request, { clock: systemClock, log: silentLog })
  await assert.rejects(join(), (error) => {
    assert.match(explainFault(error), /cannot dial n1 at 127.0.53.1:4789\/tcp .*--advertise-addr/s)
    return true
  })
  assert.equal(cluster.get(1).view.list('node').length, 1)
  await using dataPath = createServer((socket) => socket.destroy()).listen(4789, cluster.hostOf(1))
  await once(dataPath, 'listening')
  assert.equal((await join()).identity.role, 'worker')
})

test('without a quorum, the refusal names the unreachable managers and allows a retry', async () => {
  await using cluster = new RealNodes('127.0.50')
  const { node } = await cluster.bootstrap()
  const second = await cluster.join(2, 'manager')
  await waitFor('the second manager becomes the leader', async () => {
    await node.transferLeadership()
    return second.node.leader().isSelf
  })
  const join = await joinClient(cluster)
  await second.stop()

  const honest = await requestOf('127.0.50.3')
  await assert.rejects(join(honest), (error) => {
    assert.ok(isFault(error, 'join/not-now'), String(error))
    assert.match(String(error.fault.reason), /no leader.*cannot be reached: n2/)
    assert.match(explainFault(error), /try: .*same token/)
    return true
  })
})

test("a new cluster has ML-DSA-65 keys, and a member's peer key alone gets no certificate", async () => {
  await using cluster = new RealNodes()
  const manager = await cluster.bootstrap()
  const { identity } = (await cluster.join(2, 'worker')).node
  const certificates = [
    ...identity.caCertificatesPem,
    manager.node.identity.certificatePem,
    identity.certificatePem,
    delegateDataPath(identity, Date.now()).certificatePem,
  ]
  assert.deepEqual(certificates.map(certifiedKeyType), Array(4).fill('ML-DSA-65'))

  const own = createCertificateRequest(identity)
  const other = createCertificateRequest({ ...identity, tlsKeyPem: generateKeyPem('ML-DSA-65') })
  const renew = (certificateRequest: typeof own) =>
    manager.node.handleRenewal({ version: 1, node: identity.nodeId, certificateRequest })
  assert.equal((await renew(own)).kind, 'issued')
  assert.deepEqual(await renew(other), {
    kind: 'refused',
    reason: 'the keys do not belong to that node',
  })

  const join = await joinClient(cluster)
  const request = { ...(await requestOf(cluster.hostOf(3))), certificateRequest: other }
  await assert.rejects(join(request), refusedFor(/another node has this peer id/))
})
