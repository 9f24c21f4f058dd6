import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import { connect, type ConnectionOptions } from 'node:tls'
import { silentLog } from '#mesh/base/log.ts'
import { createRootCa } from '#mesh/identity/certificate-authority.ts'
import { generateKeys, keyTypeName, type GeneratedKeyType } from '#mesh/identity/key-types.ts'
import { UserListener } from '#api/auth/user-listener.ts'
import { userCaRef } from '#model/cluster/user.ts'
import type { CreatedUser } from '#model/responses/extensions.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { startApi } from '#test/support/api-server.ts'

const versions = ['TLSv1.2', 'TLSv1.3'] as const

async function setUp(t: TestContext) {
  const api = await startApi()
  const { mesh } = api
  const deps = { node: mesh, view: mesh.view, watchView: () => () => {}, clock, log: silentLog }
  const listener = new UserListener(deps, (socket, caller) => socket.end(caller.kind))
  const server = createServer((socket) => listener.accept(socket, () => {}))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(async () => {
    server.close()
    listener[Symbol.dispose]()
    await api[Symbol.asyncDispose]()
  })

  const create = (Name: string, type: GeneratedKeyType) => {
    const { publicKey, privateKey } = generateKeys(type)
    const PublicKeyPem = publicKey.export({ type: 'spki', format: 'pem' })
    const reply = api.call('POST', '/mesh/users/create', { Name, Role: 'admin', PublicKeyPem })
    return { reply, key: privateKey.export({ type: 'pkcs8', format: 'pem' }) }
  }
  const addUser = async (name: string, type: GeneratedKeyType) => {
    const { reply, key } = create(name, type)
    const { CertificatePem: cert, CaCertificatePem: ca } = (await reply).json as CreatedUser
    return { cert, ca, key }
  }

  /** Connects as a user, and returns the group of the key exchange and the type of the server's key. */
  const logIn = async (options: ConnectionOptions): Promise<string> => {
    const { port } = server.address() as AddressInfo
    const socket = connect({ host: '127.0.0.1', port, ...options })
    await once(socket, 'secureConnect')
    const { name } = socket.getEphemeralKeyInfo() as { name: string }
    const serverKey = keyTypeName(socket.getPeerX509Certificate()?.publicKey ?? assert.fail())
    assert.equal(await text(socket), 'user')
    return `${name} ${serverKey}`
  }
  return { mesh, create, addUser, logIn }
}

test('users get P-384 and the best group that they support, and no 256-bit curve alone', async (t) => {
  const { create, addUser, logIn } = await setUp(t)
  const ann = await addUser('ann', 'P-384')
  assert.equal(keyTypeName(new X509Certificate(ann.ca).publicKey), 'P-384')

  assert.equal(await logIn({ ...ann, ecdhCurve: 'P-384:X25519MLKEM768' }), 'X25519MLKEM768 P-384')
  for (const maxVersion of versions) {
    const ecdhCurve = 'X25519:P-256:P-384'
    assert.equal(await logIn({ ...ann, maxVersion, ecdhCurve }), 'secp384r1 P-384')
    await assert.rejects(logIn({ ...ann, maxVersion, ecdhCurve: 'X25519:P-256' }), /alert/)
  }
  assert.match((await create('bob', 'ML-DSA-65').reply).text, /must be a P-256 or P-384 public key/)
})

test('a user with a P-256 key under the CA of meshd 1.1 connects, also with TLS 1.2', async (t) => {
  const { mesh, addUser, logIn } = await setUp(t)
  await addUser('first', 'P-384')
  const old = createRootCa(mesh.clusterId, Date.now(), 'meshd user authority', 'P-256')
  const body = { CertificatePem: old.caCertificatePem, KeyPem: old.caKeyPem, Hosts: [] }
  mesh.apply([{ kind: 'update', object: { ...userCaRef, claims: [], body }, ifVersion: null }])

  for (const user of [await addUser('ann', 'P-256'), await addUser('bob', 'P-384')]) {
    assert.equal(user.ca, old.caCertificatePem)
    for (const maxVersion of versions) {
      const ecdhCurve = 'P-256:P-384'
      assert.equal(await logIn({ ...user, maxVersion, ecdhCurve }), 'secp384r1 P-384')
    }
  }
})
