import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { AcmeSettings } from '#model/edge/acme-settings.ts'
import { putOrder, type AcmeOrder } from '#model/certificates/acme-order.ts'
import { putCertificate, type StoredCertificate } from '#model/certificates/certificate.ts'
import { deriveCredentials } from '#model/certificates/derive-credentials.ts'
import { edgeKeysOf, refreshKeys, type KeyGenerator } from '#model/certificates/edge-keys.ts'
import {
  failOrder,
  isBackingOff,
  nextOrderStep,
  type OrderFault,
} from '#model/certificates/order-machine.ts'
import { hashSettings, planOrders, whyNotOrderable } from '#model/certificates/order-plan.ts'

const minuteMs = 60_000
const hourMs = 3600_000
const dayMs = 24 * 3600_000
const directory = 'https://ca.test/dir'
const acme: AcmeSettings = { Directory: directory }
const withDns: AcmeSettings = { ...acme, Dns: { Provider: 'webhook' } }

function apply(catalog: Catalog, changes: readonly Change[]): Catalog {
  const transaction = { request: `r${catalog.index}`, atMs: 0, changes }
  return applyTransaction(catalog, transaction, catalog.index + 1).catalog
}

/** Valid for 90 days from `fromDay`. Its id and its chain are the source and the first name. */
function certificate(Source: StoredCertificate['Source'], Names: string[], fromDay = 0) {
  const times = { NotBeforeMs: fromDay * dayMs, NotAfterMs: (fromDay + 90) * dayMs }
  const ChainPem = `${Source} ${Names[0]}`
  return { Source, Names, ...times, ChainPem, KeyPem: '', Issuer: '', Fingerprint: '' }
}

const catalogOf = (...certificates: StoredCertificate[]): Catalog =>
  certificates.reduce(
    (catalog, one) => apply(catalog, [putCertificate(catalog, one, one.ChainPem).change]),
    Catalog.empty,
  )

let generated = 0
const generate: KeyGenerator = {
  accountKey: () => 'account',
  ticketKey: () => `ticket ${++generated}`,
  defaultCertificate: (nowMs) => certificate('own', [`default-${nowMs}`], nowMs / dayMs),
}

const fault = (reason: OrderFault['reason'], more = {}): OrderFault => ({
  code: 'acme/failed',
  message: 'failed',
  reason,
  ...more,
})

const dueOn = (day: number, catalog: Catalog, names: string[], settings = acme) =>
  planOrders(catalog, { acme: settings, names }, day * dayMs).due

const stepFor = (status: string, type: string) => {
  const challenges = [{ type, url: 'u', status, token: 't' }]
  const atCa = { status: 'pending', finalize: 'f', authorization: { status, challenges } }
  return nextOrderStep({ Name: 'a.test' }, atCa, 'http-01', false)
}

const refresh = (catalog: Catalog, nowMs: number): Catalog =>
  apply(catalog, refreshKeys(catalog, nowMs, generate))

describe('the plan of orders', () => {
  test('orders nothing for names that cannot get a certificate', () => {
    const names = ['10.0.0.1', '::1', 'localhost', 'a.localhost', 'a_b.test', '*.a.test', 'a.test']
    assert.deepEqual(dueOn(0, Catalog.empty, names), ['a.test'])
    assert.match(whyNotOrderable('printer.local', {}) ?? '', /only for public names/)
    assert.equal(whyNotOrderable('example.com', {}), null)
  })

  test('a requested wildcard covers one level of names, but not its domain', () => {
    const names = ['*.a.test', 'a.test', 'x.a.test', 'y.x.a.test']
    assert.deepEqual(dueOn(0, Catalog.empty, names, withDns), ['*.a.test', 'a.test', 'y.x.a.test'])
  })

  test('an own certificate covers its names until its last hour, and others for two thirds', () => {
    const catalog = catalogOf(
      certificate('own', ['*.a.test']),
      certificate('imported', ['*.b.test']),
    )
    const names = ['x.a.test', 'x.b.test']
    assert.deepEqual(dueOn(59.9, catalog, names), [])
    assert.deepEqual(dueOn(89.9, catalog, names), ['x.b.test'])
    assert.deepEqual(dueOn(89.99, catalog, names), names)
  })

  test('replaces the certificates of a staging CA, after the names that have none', () => {
    const catalog = catalogOf({ ...certificate('acme', ['a.test']), Directory: 'https://staging' })
    assert.deepEqual(dueOn(1, catalog, ['a.test', 'b.test']), ['b.test', 'a.test'])
  })

  test('another CA replaces a certificate when it is due, and a staging CA when it has expired', () => {
    const ordered = { ...certificate('acme', ['a.test']), Directory: directory }
    const forced = putOrder('id', null, { Name: 'b.test', IsForced: true })
    const catalog = apply(catalogOf(ordered, certificate('imported', ['b.test'])), [forced])
    const other = { Directory: 'https://other' }
    assert.deepEqual(dueOn(59, catalog, ['a.test'], other), [])
    assert.deepEqual(dueOn(60, catalog, ['a.test'], other), ['a.test'])

    const staging = { Directory: 'https://acme-staging.test' }
    assert.deepEqual(dueOn(89.99, catalog, ['a.test', 'b.test'], staging), [])
    assert.deepEqual(dueOn(90, catalog, ['a.test', 'b.test'], staging), ['a.test', 'b.test'])
  })

  test("a short rate limit is the account's, and pauses all orders", () => {
    const limit = fault('rate-limited', { retryAfterMs: 36_000 })
    const order = failOrder({ Name: 'a.test' }, limit, { nowMs: 0, settingsHash: 1, directory })
    const catalog = apply(Catalog.empty, [putOrder('id', null, order)])
    assert.deepEqual(dueOn(0, catalog, ['a.test', 'b.test']), [])
    assert.deepEqual(dueOn(1, catalog, ['a.test', 'b.test']), ['b.test', 'a.test'])
  })

  test('a long rate limit holds only its own order, until another CA is set', () => {
    const settingsHash = hashSettings(Catalog.empty, acme)
    const limit = fault('rate-limited', { retryAfterMs: 2 * dayMs })
    const order = failOrder({ Name: 'a.test' }, limit, { nowMs: 0, settingsHash, directory })
    const catalog = apply(Catalog.empty, [putOrder('id', null, order)])
    const names = ['a.test', 'b.test']
    assert.deepEqual(dueOn(0, catalog, names), ['b.test'])
    assert.deepEqual(dueOn(1, catalog, names, withDns), ['b.test'])
    assert.deepEqual(dueOn(1, catalog, names, { Directory: 'https://other' }), ['b.test', 'a.test'])
  })

  test('removes an unused certificate once it has expired, but never an own one', () => {
    const catalog = catalogOf(
      certificate('own', ['own.test']),
      certificate('acme', ['unused.test']),
      certificate('acme', ['used.test']),
    )
    const removedOn = (day: number) =>
      planOrders(catalog, { acme, names: ['used.test'] }, day * dayMs).removals.map(({ id }) => id)
    assert.deepEqual([removedOn(89), removedOn(90)], [[], ['acme unused.test']])
  })
})

describe('an order', () => {
  test('fails at most five validations in an hour, and then waits up to six hours', () => {
    let order: AcmeOrder = { Name: 'a.test' }
    const minutes = Array.from({ length: 10 }, () => {
      const nowMs = order.Failure?.RetryAtMs ?? 0
      order = failOrder(order, fault('rejected'), { nowMs, settingsHash: 1, directory })
      return nowMs / minuteMs
    })
    assert.deepEqual(minutes, [0, 2, 6, 14, 30, 62, 126, 254, 510, 870])
  })

  test('does not wait after a failure that a clock ahead has recorded', () => {
    const context = { nowMs: 30 * dayMs, settingsHash: 1, directory }
    const { Failure } = failOrder({ Name: 'a.test' }, fault('rejected'), context)
    assert.deepEqual([isBackingOff(Failure, 30 * dayMs), isBackingOff(Failure, 0)], [true, false])
  })

  test('skips the challenge of a reused authorization, and reports one that is not offered', () => {
    assert.deepEqual(stepFor('valid', 'dns-01'), { kind: 'poll' })
    assert.deepEqual(stepFor('pending', 'http-01'), { kind: 'publish', token: 't' })
    assert.deepEqual(stepFor('pending', 'dns-01'), {
      kind: 'fail',
      message: 'the CA does not offer http-01 for this name, only dns-01',
    })
  })
})

describe("the edge's credentials", () => {
  test('prefer a valid certificate, then an exact name, then an own certificate', () => {
    const catalog = catalogOf(
      certificate('own', ['a.test', 'x.a.test']),
      certificate('acme', ['a.test'], 50),
      certificate('acme', ['*.a.test'], 50),
    )
    const servedOn = (day: number) =>
      deriveCredentials(refresh(catalog, 0), day * dayMs)?.certificates.map(
        ({ chainPem, names }) => `${chainPem}: ${names.join()}`,
      )
    assert.deepEqual(servedOn(60), ['own a.test: a.test,x.a.test', 'acme *.a.test: *.a.test'])
    assert.deepEqual(servedOn(91), ['acme *.a.test: *.a.test', 'acme a.test: a.test'])
  })

  test('prefer a working wildcard to the exact name from a staging CA', () => {
    const trial = { ...certificate('imported', ['x.a.test']), Issuer: "(STAGING) Let's Encrypt" }
    const catalog = refresh(catalogOf(certificate('acme', ['*.a.test']), trial), 0)
    const served = deriveCredentials(catalog, dayMs)?.certificates.map(({ chainPem }) => chainPem)
    assert.deepEqual(served, ['acme *.a.test'])
  })

  test('a ticket key is known one period before it encrypts, and one period after', () => {
    const first = refresh(Catalog.empty, 0)
    assert.deepEqual(refreshKeys(first, 12 * hourMs - 1, generate), [])
    const before = edgeKeysOf(first)
    const after = edgeKeysOf(refresh(first, 12 * hourMs))
    const [current, next] = before?.TicketKeys ?? []
    assert.deepEqual(after?.TicketKeys, [next, `ticket ${generated}`, current])
    assert.equal(after.DefaultCertificate.ChainPem, 'own default-0')
    assert.notEqual(
      edgeKeysOf(refresh(first, 61 * dayMs))?.DefaultCertificate.ChainPem,
      'own default-0',
    )
  })
})
