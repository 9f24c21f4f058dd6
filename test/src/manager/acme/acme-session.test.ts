import assert from 'node:assert/strict'
import { createHash, createPublicKey } from 'node:crypto'
import { test } from 'node:test'
import { AcmeSession } from '#manager/acme/acme-session.ts'
import { keyGenerator } from '#manager/acme/key-pairs.ts'
import type { AcmeSettings } from '#model/edge/acme-settings.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { StubCa } from '#test/support/acme/stub-ca.ts'

const accountKeyPem = keyGenerator.accountKey()
const open = (acme: AcmeSettings): AcmeSession =>
  new AcmeSession({ acme, accountKeyPem, clock, signal: new AbortController().signal })

test('a key authorization ends with the thumbprint of RFC 7638', async () => {
  const { crv, kty, x, y } = createPublicKey(accountKeyPem).export({ format: 'jwk' })
  const members = JSON.stringify({ crv, kty, x, y })
  const thumbprint = createHash('sha256').update(members).digest('base64url')
  assert.equal(await open({}).keyAuthorization('token'), `token.${thumbprint}`)
})

test('gives up after 20 retries of a rejected nonce, and registers at the next call', async () => {
  await using ca = new StubCa(Date.now)
  const session = open(await ca.listen())
  ca.intercept = () => ({ status: 400, type: 'badNonce' })
  const fault = {
    code: 'acme/failed',
    reason: 'unavailable',
    message: 'badNonce: stub',
    status: 400,
  }
  await assert.rejects(session.createOrder('a.test'), { fault })
  assert.equal(ca.count('newAccount'), 21)
  ca.intercept = () => {}
  assert.match(await session.createOrder('a.test'), /\/order\/0$/)
})

test('registers again when the CA has lost the account', async () => {
  await using ca = new StubCa(Date.now)
  const session = open(await ca.listen())
  const url = await session.createOrder('a.test')
  ca.intercept = () => ({ status: 400, type: 'accountDoesNotExist' })
  await assert.rejects(session.readOrder(url))
  ca.intercept = () => {}
  await session.readOrder(url)
  assert.equal(ca.count('newAccount'), 2)
})
