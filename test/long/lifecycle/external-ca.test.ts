// Real daemons whose certificates a real cfssl signs, through every change of the CA.
import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { keyTypeOf } from '#mesh/identity/key-types.ts'
import { DaemonCluster, waitUntilUp, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { CfsslServer } from '#test/support/external-ca/cfssl-server.ts'
import { ok, outputOf } from '#test/support/meshctl.ts'

const cfssl = new CfsslServer('https')
const cluster = new DaemonCluster(undefined, { flags: ['--standby'] })
const n1 = cluster.add()
const n2 = cluster.add()
const n3 = cluster.add()
const externalCa = (): string[] => ['--external-ca', `protocol=cfssl,url=${cfssl.url}`]

const waitForState = (node: Daemon, state: string): Promise<void> =>
  waitFor(
    `it is ${state}`,
    async () => {
      return (await ok(node, 'info', '--format', '{{.Swarm.LocalNodeState}}')) === state
    },
    90_000,
  )

async function joinWorker(node: Daemon): ReturnType<Daemon['docker']> {
  const token = await ok(n1, 'swarm', 'join-token', '-q', 'worker')
  return node.meshctl('swarm', 'join', '--token', token, n1.address)
}

function certificateOf({ options }: Daemon): X509Certificate {
  const identity = readFileSync(join(options.dir, 'data/identity.json'), 'utf8')
  return new X509Certificate((JSON.parse(identity) as { certificatePem: string }).certificatePem)
}

const isFromCfssl = (node: Daemon): boolean =>
  certificateOf(node).verify(new X509Certificate(cfssl.rootPem).publicKey)

/** The task runs on n1, so the request crosses a tunnel between the two ingresses. */
const waitForTraffic = (): Promise<void> =>
  waitFor('n2 serves the port', async () => (await fetch(`http://${n2.address}:8080`)).ok)

before(async () => {
  await cfssl.start()
  for (const node of cluster.daemons) node.start()
  await Promise.all(cluster.daemons.map((node) => waitForState(node, 'inactive')))
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  await cfssl[Symbol.asyncDispose]()
})

test('the external CA of swarm init signs for the first node and for joining ones', async () => {
  await outputOf(n1.docker('swarm', 'init', ...externalCa()))
  await outputOf(joinWorker(n2))
  assert.deepEqual([n1, n2].map(isFromCfssl), [true, true])
  assert.deepEqual(
    [n1, n2].map((node) => keyTypeOf(certificateOf(node).publicKey)),
    ['P-384', 'P-384'],
  )
  const placement = ['--constraint', 'node.hostname==n1', '-p', '8080:80']
  await ok(n1, 'service', 'create', '--name', 'web', ...placement, 'meshd/whoami')
  await waitForTraffic()
})

test('while the CA is down, joins fail clearly and members go on, also after a restart', async () => {
  await cfssl.stop()
  assert.match((await joinWorker(n3)).stderr, /the external CA did not sign.*ECONNREFUSED/)
  assert.doesNotMatch(await ok(n1, 'node', 'ls', '--format', '{{.Hostname}}'), /n3/)
  await outputOf(n1.docker('swarm', 'update', '--task-history-limit', '1'))
  await n2.stop()
  n2.start()
  await waitUntilUp(n2)
  await waitForTraffic()
})

test('a renewal waits until the CA is back', async () => {
  await ok(n1, 'node', 'promote', 'n2')
  await waitFor('it is refused', () => n2.log().includes('the external CA did not sign'))
  await cfssl.start()
  await waitFor('it is renewed', () => certificateOf(n2).subject.includes('OU=manager'), 120_000)
  assert.ok(isFromCfssl(n2))
})

test('swarm ca rotates to a CA of its own and back', async () => {
  await ok(n1, 'swarm', 'ca', '--rotate', '--cert-expiry', '48h')
  assert.deepEqual([n1, n2].map(isFromCfssl), [false, false])
  const hoursLeft = (certificateOf(n2).validToDate.getTime() - Date.now()) / 3_600_000
  assert.equal(Math.round(hoursLeft), 48)
  await waitForTraffic()
  await outputOf(
    n1.docker('swarm', 'ca', '--rotate', '-q', '--ca-cert', cfssl.rootFile, ...externalCa()),
  )
  await outputOf(joinWorker(n3))
  assert.deepEqual(cluster.daemons.map(isFromCfssl), [true, true, true])
  await waitForTraffic()
})

test('a removed node reports an error until it leaves, and can then create a cluster', async () => {
  await ok(n1, 'node', 'rm', '--force', 'n3')
  await waitForState(n3, 'error')
  await outputOf(n3.docker('swarm', 'leave'))
  assert.match(await ok(n3, 'swarm', 'init', '--autolock'), /Swarm initialized[^]*SWMKEY/)
})

test('a locked manager leaves only with --force, and every step is in the audit log', async () => {
  await n3.stop()
  n3.start()
  await waitForState(n3, 'locked')
  assert.match((await n3.docker('swarm', 'leave')).stderr, /encrypted and locked/)
  await outputOf(n3.docker('swarm', 'leave', '--force'))
  await outputOf(n3.docker('swarm', 'init'))
  assert.match(await ok(n3, 'audit'), /swarm\/join[^]*swarm\/leave[^]*swarm\/init/)
})
