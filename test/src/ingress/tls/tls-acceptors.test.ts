import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CredentialStore } from '#ingress/tls/credential-store.ts'
import { TlsAcceptors } from '#ingress/tls/tls-acceptors.ts'
import type { TlsAcceptor, TlsProvider } from '#ingress/tls/tls-codec.ts'
import { testCredentials } from '../entry-point/test-certificate.ts'

const names = ['*.w.test', ...Array.from({ length: 20 }, (_, at) => `${at}.test`)]
const credentials = testCredentials(
  ...names.map((name) => ({ names: [name], chainPem: name, keyPem: '' })),
)

function setUp(): { store: CredentialStore; acceptors: TlsAcceptors; live: Set<unknown> } {
  const live = new Set<TlsAcceptor>()
  const provider: TlsProvider = {
    createAcceptor: () => {
      const acceptor = { accept: () => assert.fail(), free: () => void live.delete(acceptor) }
      live.add(acceptor)
      return acceptor
    },
    createInitiator: () => assert.fail(),
  }
  const store = new CredentialStore()
  store.replace(credentials)
  const deps = { provider, credentials: store, onInvalidCertificate: () => assert.fail() }
  return { store, acceptors: new TlsAcceptors(deps, 2), live }
}

test('makes one context for each certificate in use, and keeps it while that is unchanged', () => {
  const { store, acceptors, live } = setUp()
  const wildcard = acceptors.forName('a.w.test')
  store.replace(structuredClone(credentials))
  assert.equal(acceptors.forName('b.w.test'), wildcard)
  assert.equal(acceptors.forName('unknown'), acceptors.forName('other'))
  assert.equal(live.size, 2)
})

test('frees the least recently used contexts, and never one that it returns', () => {
  const { acceptors, live } = setUp()
  for (let step = 0; step < 200; step++) {
    assert.ok(live.has(acceptors.forName(`${(step * step) % 17}.test`)))
    assert.ok(live.size <= 4)
  }
  acceptors.clear()
  assert.equal(live.size, 0)
})
