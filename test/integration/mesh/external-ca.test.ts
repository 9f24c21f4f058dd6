import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { after, before, test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { createRootCa } from '#mesh/identity/certificate-authority.ts'
import {
  createCertificateRequest,
  verifyCertificateRequest,
} from '#mesh/identity/certificate-request.ts'
import {
  checkCaServers,
  fetchCaCertificate,
  signNodeCertificate,
} from '#mesh/identity/external-ca.ts'
import { generateNodeKeys } from '#mesh/identity/keys.ts'
import { verifyPeer } from '#mesh/identity/verify-peer.ts'
import { findCluster } from '#api/cluster/swarm.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { startApi } from '#test/support/api-server.ts'
import { CfsslServer } from '#test/support/external-ca/cfssl-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

/** Its timers never fire, so no request times out on a busy machine. */
const clock = { ...systemClock, after: () => () => {} }
const cfssl = new CfsslServer('https')
const { rootPem } = cfssl
const ca = { signerPem: rootPem, trustedPem: [rootPem], caKeyPem: '', chainPem: [] }
const clusterId = 'c'.repeat(25)
const closedUrl = 'https://127.0.0.1:1/api/v1/cfssl/sign'

before(() => cfssl.start())
after(() => cfssl[Symbol.asyncDispose]())

test('the first server that responds signs a certificate that peers accept', async () => {
  const keys = verifyCertificateRequest(createCertificateRequest(await generateNodeKeys('P-384')))
  assert.ok('peerId' in keys)
  const subject = { ...keys, node: nodeId('n'.repeat(25)), clusterId, role: 'manager' } as const
  const servers = [{ url: closedUrl }, { url: cfssl.url }]
  const sinceMs = 1_700_000_000_000
  const pem = await signNodeCertificate({ ...ca, servers }, subject, { clock }, sinceMs)
  const trust = { caCertificatesPem: [rootPem], clusterId, nowMs: clock.nowMs() }
  const peer = verifyPeer(new X509Certificate(pem).raw, trust)
  assert.ok('nodeId' in peer)
  assert.deepEqual(
    [peer.nodeId, peer.role, peer.peerId, peer.issuedAtMs],
    [subject.node, 'manager', keys.peerId, sinceMs],
  )
  await assert.rejects(
    signNodeCertificate({ ...ca, servers: [{ url: closedUrl }] }, subject, { clock }),
    ({ fault }: { fault: { reason: string } }) =>
      /external CA did not sign.*ECONNREFUSED/.test(fault.reason),
  )
})

test('rejects a certificate of another CA, and one that a node could not use', async () => {
  const signerPem = createRootCa(clusterId, clock.nowMs()).caCertificatePem
  const other = await checkCaServers({ ...ca, signerPem, servers: [{ url: cfssl.url }] }, { clock })
  assert.match(other ?? '', /signs with another CA/)
  const servers = [{ url: cfssl.url, profile: 'server-only' }]
  assert.match((await checkCaServers({ ...ca, servers }, { clock })) ?? '', /"client auth"/)
})

test("learns a server's root over loopback, but not over plain HTTP from elsewhere", async () => {
  assert.equal(await fetchCaCertificate(cfssl.url, clock), rootPem.trim())
  assert.deepEqual(await fetchCaCertificate('http://192.0.2.1/api/v1/cfssl/sign', clock), {
    refused: 'plain HTTP does not authenticate it',
  })
})

test('swarm ca rotates to a CA without its key only if a server signs for every node', async () => {
  await using server = await startApi({ clock })
  const rotate = (url: string) =>
    meshctl(server.socketPath, [
      ...['swarm', 'ca', '--rotate', '--detach', '--ca-cert', cfssl.rootFile],
      ...['--external-ca', `protocol=cfssl,url=${url}`],
    ])
  assert.match((await rotate(closedUrl)).err, /at least one valid, reachable external CA/)
  assert.match(
    (await rotate(cfssl.url)).err,
    /must sign the ML-DSA-65 keys of n1, n2 and n3.*first rotate/s,
  )
  assert.equal(findCluster(server.mesh.view())?.body.CaRotation, undefined)

  server.mesh.patchNodes((node) => ({ ...node, Mesh: { ...node.Mesh, KeyType: 'P-384' } }))
  const { code, err } = await rotate(cfssl.url)
  assert.equal(code, 0, err)
  const { CaRotation, Secrets } = findCluster(server.mesh.view())?.body ?? {}
  assert.deepEqual([CaRotation?.CaCertificatePem, Secrets?.NextCaKeyPem], [rootPem, ''])

  await cfssl.stop()
  const written = await meshctl(server.socketPath, ['swarm', 'update', '--task-history-limit', '3'])
  assert.equal(written.code, 0, 'the spec can be written back while the CA is down')
  const removed = await meshctl(server.socketPath, ['swarm', 'update', '--external-ca', ''])
  assert.match(removed.err, /no external CA signs with that certificate/)
})
