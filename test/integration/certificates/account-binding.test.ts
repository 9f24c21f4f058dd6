// External account binding against Pebble, which checks the binding's signature.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempDisposable, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { AcmeCluster } from '#test/support/acme/acme-cluster.ts'
import { startKnot, startPebble, validationPorts } from '#test/support/acme/programs.ts'
import type { NameServer, Pebble } from '#test/support/acme/programs.ts'
import { reserveAddressBlock } from '#test/support/daemon.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const host = `${reserveAddressBlock()}.1`
const hmacKey = randomBytes(32).toString('base64url')
const scope = new AsyncDisposableStack()
let knot: NameServer
let pebble: Pebble

before(async () => {
  knot = scope.use(await startKnot(host, []))
  pebble = scope.use(await startPebble(host, knot.address, validationPorts, 5, { shop: hmacKey }))
})
after(() => scope.disposeAsync())

test('refuses the CA without a binding, and orders once a wrong key is replaced', async () => {
  await using cluster = await AcmeCluster.start(systemClock)
  await cluster.createSecret('tsig', knot.tsigKey)
  const update = [
    'edge',
    'update',
    ...pebble.flags,
    '--acme-dns=rfc2136',
    '--acme-dns-opt=secret=tsig',
  ]
  update.push(`--acme-dns-opt=endpoint=${knot.address}`, `--acme-dns-opt=resolver=${knot.address}`)
  const errorOf = async (...args: string[]) => (await cluster.meshctl(...args)).err
  assert.match(await errorOf(...update), /the CA requires external account binding/)
  update.push('--acme-eab-secret', 'eab')
  assert.match(await errorOf(...update), /does not exist/)
  await cluster.createSecret('eab', hmacKey)
  assert.match(await errorOf(...update), /does not hold KEY_ID:HMAC_KEY/)

  await cluster.createSecret('eab', `shop:${randomBytes(32).toString('base64')}`)
  await cluster.ok(...update)
  await cluster.ok('edge', 'enable')
  await cluster.route('web', 'a.test')
  const { LastError } = await cluster.waitFor('a.test', { Status: 'failed' })
  assert.match(LastError ?? '', /external account binding/i)
  assert.match(await errorOf('secret', 'rm', 'eab'), /in use by the edge's ACME account/)

  await cluster.createSecret('eab', ` shop:${hmacKey}\r\n`)
  await cluster.waitFor('a.test', { Status: 'valid' })

  // A new leader finds the account without the key, which a CA may accept only once.
  await cluster.createSecret('eab', 'shop:used')
  cluster.changeLeader()
  await cluster.route('more', 'www.a.test')
  await cluster.waitFor('www.a.test', { Status: 'valid' })
  assert.ok(![cluster.logged, await cluster.ok('edge', 'inspect')].join().includes(hmacKey))
})

test("orders with the binding of an imported Traefik's resolver", async () => {
  await using cluster = await AcmeCluster.start(systemClock)
  await using folder = await mkdtempDisposable(join(tmpdir(), 'eab-import-'))
  const acme = [
    `caServer=${pebble.directory}`,
    'caCertificates=/ca.pem',
    'eab.kid=shop',
    `eab.hmacEncoded=${hmacKey}`,
    'dnsChallenge.provider=rfc2136',
    `dnsChallenge.resolvers=${knot.address}`,
  ]
  const [algorithm, key, secret] = knot.tsigKey.split(':')
  const traefik = {
    image: 'traefik:v3.7',
    ports: ['80:80', '443:443'],
    volumes: [`${pebble.caFile}:/ca.pem`],
    command: [
      '--providers.swarm',
      '--entrypoints.web.address=:80',
      '--entrypoints.websecure.address=:443',
      ...acme.map((option) => `--certificatesResolvers.le.acme.${option}`),
    ],
    environment: {
      RFC2136_NAMESERVER: knot.address,
      RFC2136_TSIG_ALGORITHM: algorithm,
      RFC2136_TSIG_KEY: key,
      RFC2136_TSIG_SECRET: secret,
    },
  }
  const file = join(folder.path, 'compose.yaml')
  await writeFile(file, JSON.stringify({ name: 'proxy', services: { traefik } }))

  const env = { DOCKER_HOST: 'unix:///nonexistent' }
  for (const flags of [['--dry-run'], [], []]) {
    const args = ['edge', 'import', file, ...flags]
    const { code, out, err } = await meshctl(cluster.api.socketPath, args, { env })
    assert.equal(code, 0, err)
    assert.ok(!(out + err).includes(hmacKey))
  }
  await cluster.route('web', 'imported.a.test')
  await cluster.waitFor('imported.a.test', { Status: 'valid' })
})
