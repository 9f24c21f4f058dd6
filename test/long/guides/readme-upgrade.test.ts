// Upgrades the README's site on one machine from the previous release. Unlike in the other upgrade tests, the
// only manager is away meanwhile, and the image is built into meshd.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { connect as connectTls } from 'node:tls'
import { productVersion } from '#platform/runtime/paths.ts'
import { DaemonCluster } from '#test/support/daemon.ts'
import { dockerUnavailable } from '#test/support/docker/docker-engine.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { NamespaceSockets } from '#test/support/namespace-sockets.ts'
import { Lan, namespacesUnavailable } from '#test/support/namespaces.ts'
import {
  buildPreviousRelease,
  previousDaemon,
  previousVersion,
} from '#test/support/package/previous-release.ts'
import {
  currentDaemon,
  replaceDaemon,
  runOwnMeshctl,
} from '#test/support/package/replace-daemon.ts'
import { readSourceFile } from '#tools/packaging/release.ts'

const net = '198.18.97'
const nodeAddress = `${net}.1`
const visitorAddress = `${net}.2`
const site = 'www.example.com'
const ports = { https: 443, published: 8081 }
const timeoutMs = 90_000
const skip = dockerUnavailable() ?? namespacesUnavailable('nft') ?? false

/** Starts the previous release on a real engine, and the machine of a visitor. */
async function startMachines(scope: AsyncDisposableStack) {
  await buildPreviousRelease()
  const [host, visitor] = scope.use(new Lan('readme', [[nodeAddress], [visitorAddress]])).hosts
  assert.ok(host && visitor)
  const cluster = scope.use(new DaemonCluster(net, { runtime: 'docker', program: previousDaemon }))

  const dir = join(cluster.dir, 'engine')
  const engine = new LanEngine({
    name: 'n1',
    host,
    dir,
    flags: ['--ip-forward=true'],
    kind: 'system',
  })
  scope.defer(() => engine.stop())
  await engine.start()

  const daemon = await cluster.startNode('manager', {
    prefix: host.prefix,
    dockerSocket: engine.socket,
  })
  scope.defer(() => daemon.killNode())
  return { daemon, engine, sockets: scope.use(new NamespaceSockets(visitor.prefix)) }
}

/** Requests the site on a new connection, and rejects unless a task answers. */
async function visit(sockets: NamespaceSockets, port: number): Promise<void> {
  const socket = await sockets.connect({ from: visitorAddress, host: nodeAddress, port })
  // Without a CA, the edge has a self-signed certificate.
  const stream =
    port === ports.https
      ? connectTls({ socket, servername: site, rejectUnauthorized: false })
      : socket
  stream.setTimeout(15_000, () => stream.destroy(new Error('timed out')))

  // Node's HTTP client would drop the socket if bytes of the TLS handshake were still unread.
  stream.write(`GET / HTTP/1.1\r\nHost: ${site}\r\nConnection: close\r\n\r\n`)
  assert.match(await text(stream), /^HTTP\/1\.1 200 [^]*\r\n\r\n[^]*task: /)
}

/** Sends requests to both ports on a schedule, without retries, during and after `action`. None may fail. */
async function underLoad(sockets: NamespaceSockets, action: () => Promise<void>): Promise<void> {
  const visits: Promise<unknown>[] = []
  const failures: string[] = []
  const timer = setInterval(() => {
    for (const port of Object.values(ports)) {
      visits.push(
        visit(sockets, port).catch((error: unknown) => failures.push(`${port}: ${String(error)}`)),
      )
    }
  }, 40)

  try {
    await action()
    const wanted = visits.length + 400
    await waitFor('more requests are sent', () => visits.length >= wanted, timeoutMs)
  } finally {
    clearInterval(timer)
    await Promise.all(visits)
  }
  console.log(`${failures.length} of ${visits.length} requests failed`)
  assert.deepEqual(failures, [])
}

test("the README's site on the previous release", { skip }, async (t) => {
  await using scope = new AsyncDisposableStack()
  const { daemon, engine, sockets } = await startMachines(scope)
  const meshctl = async (line: string) => (await runOwnMeshctl(daemon, ...line.split(' '))).trim()
  const readVersion = () => meshctl('version --format {{.Server.Version}}')
  const file = join(daemon.options.dir, 'site.yaml')
  writeFileSync(file, /```yaml\n([^]*?)```/.exec(readSourceFile('README.md'))?.[1] ?? assert.fail())

  assert.equal(await readVersion(), previousVersion)
  await meshctl(`stack deploy -c ${file} site`)
  await meshctl('edge enable')
  await eventually(() => visit(sockets, ports.https), timeoutMs)
  const containers = await engine.docker('ps', '-q')

  await t.test(
    'an upgrade from the previous release fails no request, and keeps the tasks',
    async () => {
      await underLoad(sockets, async () => {
        await replaceDaemon(daemon, currentDaemon)
        await eventually(() => assert.match(daemon.log(), /new ingress has taken over/), timeoutMs)
      })
      assert.equal(await readVersion(), productVersion)
      assert.equal(await engine.docker('ps', '-q'), containers)
    },
  )

  await t.test('the same file then replaces no task, and scaling fails no request', () =>
    underLoad(sockets, async () => {
      await meshctl(`stack deploy -c ${file} site`)
      assert.equal(await engine.docker('ps', '-q'), containers)
      await meshctl('service scale site_web=3')
    }),
  )
})
