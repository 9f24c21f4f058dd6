import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { createRootCa } from '#mesh/identity/certificate-authority.ts'
import { caDigest } from '#mesh/identity/join-token.ts'
import { keyDigest } from '#mesh/identity/pem.ts'
import { issuerOf } from '#mesh/identity/node-identity.ts'
import { findCluster } from '#api/cluster/swarm.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

interface Swarm {
  readonly Version: { readonly Index: number }
  readonly Spec: { readonly CAConfig: { readonly ForceRotate?: number } }
  readonly TLSInfo: { readonly TrustRoot: string; readonly CertIssuerPublicKey: string }
  readonly RootRotationInProgress: boolean
}

const swarmOf = async (server: ApiServer): Promise<Swarm> =>
  (await server.call('GET', '/swarm')).json as Swarm

async function update(server: ApiServer, change: object): Promise<readonly [number, string]> {
  const { Version, Spec } = await swarmOf(server)
  const body = { ...Spec, CAConfig: { ...Spec.CAConfig, ...change } }
  const reply = await server.call('POST', `/swarm/update?version=${Version.Index}`, body)
  return [reply.status, reply.text]
}

test('ForceRotate starts one rotation at a time, and no response contains a key', async () => {
  await using server = await startApi()
  assert.equal((await swarmOf(server)).RootRotationInProgress, false)
  assert.deepEqual(await update(server, { SigningCACert: '', SigningCAKey: '' }), [200, ''])
  assert.equal(
    (await swarmOf(server)).RootRotationInProgress,
    false,
    'an unchanged spec starts no rotation',
  )
  assert.deepEqual(await update(server, { ForceRotate: 1 }), [200, ''])
  const { text } = await server.call('GET', '/swarm')
  const swarm = JSON.parse(text) as Swarm
  assert.equal(swarm.RootRotationInProgress, true)
  const rotation = findCluster(server.mesh.view())?.body.CaRotation
  const { publicKey } = issuerOf(rotation?.CaCertificatePem ?? '')
  assert.equal(
    swarm.TLSInfo.CertIssuerPublicKey,
    Buffer.from(publicKey).toString('base64'),
    "the issuer is the new CA, which docker's progress display compares with each node's",
  )
  assert.equal(swarm.Spec.CAConfig.ForceRotate, 1)
  assert.doesNotMatch(text + (await server.call('GET', '/info')).text, /PRIVATE KEY/)
  assert.deepEqual(await update(server, {}), [200, ''], 'other updates are accepted meanwhile')
  const [status, reason] = await update(server, { ForceRotate: 2 })
  assert.equal(status, 409)
  assert.match(reason, /already in progress/)
})

test('rejects an incomplete or invalid CA without echoing its key', async () => {
  await using server = await startApi()
  const cases = [
    [{ SigningCACert: (await swarmOf(server)).TLSInfo.TrustRoot }, 400, /already the CA/],
    [
      { SigningCACert: createRootCa('c'.repeat(25), Date.now()).caCertificatePem },
      400,
      /without its key/,
    ],
    [{ SigningCAKey: 'SECRET KEY' }, 400, /without its certificate/],
    [{ SigningCACert: 'BAD', SigningCAKey: 'SECRET KEY' }, 400, /there is no certificate/],
    [{ SigningCACert: 7 }, 400, /SigningCACert/],
    [{ ForceRotate: 'yes' }, 400, /ForceRotate/],
    [{ ExternalCAs: [{ Protocol: 'cfssl', URL: 'ca.test' }] }, 400, /http or https URL/],
  ] as const
  for (const [change, expected, reason] of cases) {
    const [status, text] = await update(server, change)
    assert.equal(status, expected, text)
    assert.match(text, reason)
    assert.doesNotMatch(text, /SECRET/)
  }
  assert.equal((await swarmOf(server)).RootRotationInProgress, false)
})

test('meshctl swarm ca prints the root, validates its flags and files, and starts a rotation', async () => {
  await using server = await startApi()
  using scope = new DisposableStack()
  const dir = mkdtempSync(join(tmpdir(), 'meshctl-ca-'))
  scope.defer(() => rmSync(dir, { recursive: true }))
  const cert = join(dir, 'ca.pem')
  const key = join(dir, 'ca.key')
  const ca = (...args: string[]) => meshctl(server.socketPath, ['swarm', 'ca', ...args])
  assert.equal(
    (await ca()).out,
    `${findCluster(server.mesh.view())?.body.CaCertificatePem.trim()}\n`,
  )
  assert.match((await ca('--ca-cert', cert)).err, /need --rotate/)
  assert.match((await ca('--rotate', '--ca-cert', cert)).err, /must be used together/)
  assert.match((await ca('--rotate', '--ca-cert', cert, '--ca-key', key)).err, /cannot read/)
  writeFileSync(cert, 'BAD')
  writeFileSync(key, 'SECRET KEY')
  const bad = await ca('--rotate', '--ca-cert', cert, '--ca-key', key)
  assert.match(bad.err, /invalid CA: there is no certificate/)
  assert.doesNotMatch(bad.err, /SECRET/)
  assert.deepEqual(await ca('--rotate', '-d'), { code: 0, out: '', err: '' })
  assert.equal((await swarmOf(server)).RootRotationInProgress, true)
})

test("a node's TLSInfo equals the cluster's if the node reports the digests of that CA", async () => {
  await using server = await startApi()
  const { TLSInfo } = await swarmOf(server)
  const describeUnder = async (rootPem: string) => {
    const TLSDigests = {
      TrustRoots: [caDigest(rootPem)],
      CertIssuer: keyDigest(issuerOf(rootPem).publicKey),
    }
    server.mesh.patchNodes((node) => ({
      ...node,
      Description: { ...node.Description, TLSDigests },
    }))
    const { json, text } = await server.call('GET', '/nodes/n2')
    assert.doesNotMatch(text, /TLSDigests/)
    return (json as { Description: Pick<Swarm, 'TLSInfo'> }).Description.TLSInfo
  }

  assert.deepEqual(await describeUnder(TLSInfo.TrustRoot), TLSInfo)
  const former = await describeUnder(createRootCa('c'.repeat(25), Date.now()).caCertificatePem)
  assert.deepEqual(former, { TrustRoot: '', CertIssuerSubject: '', CertIssuerPublicKey: '' })
})
