// DNS-01 with real peers: Pebble validates against Knot DNS, which meshd updates with TSIG.
import assert from 'node:assert/strict'
import { Resolver } from 'node:dns/promises'
import { after, before, test } from 'node:test'
import { rfc2136Provider } from '#manager/acme/dns/rfc2136.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { AcmeCluster } from '#test/support/acme/acme-cluster.ts'
import { startKnot, startPebble, type NameServer } from '#test/support/acme/programs.ts'
import { reserveAddressBlock } from '#test/support/daemon.ts'

const host = `${reserveAddressBlock()}.1`
const context = { clock: systemClock, signal: new AbortController().signal }
let knot: NameServer

before(async () => {
  knot = await startKnot(host, [
    '_acme-challenge.alias CNAME delegated',
    '*.apps CNAME ns',
    '* CNAME home.dynamic.test.',
  ])
})
after(() => knot[Symbol.asyncDispose]())

async function lookUp(fqdn: string): Promise<string[]> {
  const resolver = new Resolver()
  resolver.setServers([knot.address])
  return (await resolver.resolveTxt(fqdn).catch(() => [])).flat().sort()
}

test('adds and removes single values of a record', async () => {
  const fqdn = '_acme-challenge.deep.er.a.test'
  const provider = rfc2136Provider(knot.address, knot.tsigKey, context)
  for (const value of ['one', 'two', 'one']) await provider.present(fqdn, value)
  assert.deepEqual(await lookUp(fqdn), ['one', 'two'])
  for (const value of ['one', 'one']) await provider.cleanUp(fqdn, value)
  assert.deepEqual(await lookUp(fqdn), ['two'])
  await assert.rejects(provider.present('x.b.test', 'one'), /not authoritative for x.b.test/)
})

test('orders a domain, its wildcard and aliases, once a wrong key is replaced', async () => {
  await using pebble = await startPebble(host, knot.address)
  await using cluster = await AcmeCluster.start(systemClock)
  await cluster.createSecret('tsig', `acme-key:${btoa('wrong')}`)
  const dns = ['--acme-dns', 'rfc2136', '--acme-dns-opt', 'secret=tsig']
  dns.push(`--acme-dns-opt=endpoint=${knot.address}`, `--acme-dns-opt=resolver=${knot.address}`)
  await cluster.ok('edge', 'update', ...pebble.flags, ...dns)
  await cluster.ok('edge', 'enable')
  await cluster.route('web', 'a.test')
  const { LastError } = await cluster.waitFor('a.test', { Status: 'failed' })
  assert.match(LastError ?? '', /did not update the zone a.test: NOTAUTH/)
  assert.match((await cluster.meshctl('secret', 'rm', 'tsig')).err, /in use by the edge/)

  await cluster.createSecret('tsig', `${knot.tsigKey}\n`)
  const others = ['*.a.test', '*.alias.a.test', 'shop.apps.a.test']
  await cluster.route('more', ...others, 'www.a.test')
  for (const name of ['a.test', ...others]) await cluster.waitFor(name, { Status: 'valid' })
  assert.equal((await cluster.reports()).length, 4)
  assert.doesNotMatch(pebble.output(), /www\.a\.test/)
  for (const fqdn of ['_acme-challenge.a.test', 'delegated.a.test']) {
    assert.deepEqual(await lookUp(fqdn), [])
  }
  assert.ok(!cluster.logged.join().includes(knot.tsigKey.slice(-20)))
})
