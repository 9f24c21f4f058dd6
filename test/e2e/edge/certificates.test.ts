// Certificates from Pebble on real daemons: three managers and a worker. The tests run in order.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer as createHttpServer } from 'node:http'
import { Agent, get } from 'node:https'
import { connect, createServer, type Socket } from 'node:net'
import { basename } from 'node:path'
import { pipeline } from 'node:stream'
import { json } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import { connect as connectTls, type TLSSocket } from 'node:tls'
import {
  startChallengeServer,
  startPebble,
  validationPorts,
  type ChallengeServer,
  type Pebble,
} from '#test/support/acme/programs.ts'
import { readLiveFiles } from '#test/support/live-files.ts'
import {
  DaemonCluster,
  reserveAddressBlock,
  waitUntilUp,
  type Daemon,
} from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

const block = reserveAddressBlock()
const helperAddress = `${block}.100`
const scope = new AsyncDisposableStack()
const cluster = scope.use(new DaemonCluster(block))
let managers: Daemon[]
let worker: Daemon
let dns: ChallengeServer
let pebble: Pebble

const until = <T>(attempt: () => Promise<T> | T): Promise<T> => eventually(attempt, 120_000, 200)
const manager = (): Daemon => managers.find(({ isRunning }) => isRunning) ?? assert.fail()
/** For commands that may be repeated, because a leader election can interrupt any of them. */
const meshctl = (...args: string[]): Promise<string> => until(() => ok(manager(), ...args))
const setRoutes = (routes: string): Promise<string> =>
  meshctl('service', 'update', '--detach', '--label-add', `mesh.route=${routes}`, 'web')
const countIssued = (): number => pebble.output().match(/Issued certificate serial/g)?.length ?? 0

/** Completes a handshake that verifies the chain and the name, and returns the serial number. */
async function serialAt(node: Daemon, servername: string): Promise<string> {
  const options = { host: node.address, port: validationPorts.tls, servername, ca: pebble.rootPem }
  const socket = connectTls(options)
  try {
    await once(socket, 'secureConnect', { signal: AbortSignal.timeout(10_000) })
    return socket.getPeerCertificate().serialNumber
  } finally {
    socket.destroy()
  }
}

async function waitUntilAllServe(name: string): Promise<string> {
  return until(async () => {
    const running = cluster.daemons.filter(({ isRunning }) => isRunning)
    const serials = new Set(await Promise.all(running.map((node) => serialAt(node, name))))
    assert.equal(serials.size, 1)
    return [...serials].join()
  })
}

const startPeers = async (): Promise<void> => {
  dns = scope.use(await startChallengeServer(helperAddress, `${block}.4`))
  pebble = scope.use(await startPebble(helperAddress, dns.dnsServer))
}

const startNodes = async (): Promise<void> => {
  managers = await cluster.startManagers(3)
  worker = await cluster.startNode('worker')
}

before(async () => {
  await Promise.all([startPeers(), startNodes()])
  const ports = ['--entrypoint-add', `web=${validationPorts.http},websecure=${validationPorts.tls}`]
  await meshctl('edge', 'update', ...ports, ...pebble.flags)
  await meshctl('edge', 'enable', '--acme-email', 'ops@example.com')
  await until(async () => {
    const create = ['service', 'create', '--detach', '--name', 'web', 'meshd/whoami']
    const { code, stderr } = await manager().meshctl(...create)
    assert.ok(code === 0 || /is taken|exists/.test(stderr), stderr)
  })
  for (const node of cluster.daemons) {
    await until(async () => {
      await fetch(`http://${node.address}:${validationPorts.http}`)
    })
  }
})
after(() => scope.disposeAsync())

test('an HTTP-01 order survives the death of the leader, and the CA issues once', async () => {
  // The CA's requests wait here until the leader is dead, and then go to the worker.
  const isValidating = Promise.withResolvers<void>()
  const isKilled = Promise.withResolvers<void>()
  const gate = createServer((socket: Socket) => {
    isValidating.resolve()
    socket.on('error', () => {})
    const forward = () =>
      pipeline(socket, connect(validationPorts.http, worker.address), socket, () => {})
    void isKilled.promise.then(forward)
  })
  await once(gate.listen(validationPorts.http, helperAddress).unref(), 'listening')
  await dns.manage('add-a', { host: 'app.test.', addresses: [helperAddress] })
  await setRoutes('app.test:80')
  await isValidating.promise
  const [leader] = managers.toSorted((a, b) => lastOrderedAt(b) - lastOrderedAt(a))
  await leader?.killNode()
  isKilled.resolve()
  await waitUntilAllServe('app.test')
  gate.close()
  assert.equal(countIssued(), 1)
  assert.match(cluster.daemons.map((node) => node.log()).join(), /"isResumed":true/)
  assert.match(
    await meshctl('cert', 'ls'),
    /app\.test +acme +valid +Pebble Intermediate CA \w+ +in \d+ days/,
  )
})

test('a renewal by TLS-ALPN-01 replaces the certificate and keeps open connections', async () => {
  const agent = new Agent({ keepAlive: true, maxSockets: 1, ca: pebble.rootPem })
  const request = (): Promise<TLSSocket> =>
    new Promise((resolve, reject) => {
      const target = { host: worker.address, port: validationPorts.tls, servername: 'app.test' }
      get({ ...target, agent, headers: { host: 'app.test' } }, (res) => {
        const socket = res.socket as TLSSocket
        if (res.statusCode === 200) res.on('end', () => resolve(socket))
        else reject(new Error(`status ${res.statusCode}`))
        res.resume()
      }).on('error', reject)
    })
  const connection = await until(request)
  const oldSerial = connection.getPeerCertificate().serialNumber
  const earlierOutput = pebble.output().length
  await dns.manage('clear-a', { host: 'app.test.' })
  await meshctl('edge', 'update', '--acme-challenge', 'tls-alpn-01')
  await meshctl('cert', 'renew', 'app.test')
  const sockets = new Set<TLSSocket>()
  await until(async () => {
    sockets.add(await request())
    assert.notEqual(await serialAt(worker, 'app.test'), oldSerial)
  })
  assert.deepEqual(
    [...sockets.add(await request())].map((one) => one === connection),
    [true],
  )
  assert.doesNotMatch(pebble.output().slice(earlierOutput), /validate w\/ HTTP/)
  agent.destroy()
})

test('a wildcard is ordered through the webhook', async () => {
  const calls: string[] = []
  const webhook = createHttpServer((req, res) => {
    const handle = async (): Promise<void> => {
      const { fqdn, value } = (await json(req)) as { fqdn: string; value: string }
      calls.push(`${req.url} ${fqdn}`)
      await dns.manage(req.url === '/present' ? 'set-txt' : 'clear-txt', { host: fqdn, value })
    }
    void handle().finally(() => res.setHeader('connection', 'close').end())
  })
  await once(webhook.listen(8056, helperAddress).unref(), 'listening')
  const endpoint = ['--acme-dns-opt', `endpoint=http://${helperAddress}:8056`]
  await meshctl(
    'edge',
    'update',
    '--acme-dns',
    'webhook',
    ...endpoint,
    '--acme-dns-opt',
    `resolver=${dns.dnsServer}`,
  )
  const labels = [
    'traefik.enable=true',
    'traefik.http.routers.wild.rule=Host(`x.wild.test`)',
    'traefik.http.routers.wild.tls.certresolver=le',
    'traefik.http.routers.wild.tls.domains[0].main=*.wild.test',
    'traefik.http.services.wild.loadbalancer.server.port=80',
  ]
  await meshctl(
    'service',
    'update',
    '--detach',
    ...labels.flatMap((one) => ['--label-add', one]),
    'web',
  )
  await waitUntilAllServe('any.wild.test')
  const record = '_acme-challenge.wild.test.'
  assert.deepEqual([...new Set(calls)], [`/present ${record}`, `/cleanup ${record}`])
  webhook.close()
})

test('without a quorum, a manager and a worker serve the certificates after a restart', async () => {
  const serial = await waitUntilAllServe('app.test')
  const survivor = manager()
  // A node that is killed may lose its last two seconds, so these two are stopped.
  const others = managers.filter((node) => node !== survivor)
  await Promise.all(others.map((node) => node.killNode()))
  await Promise.all([worker.stop(), survivor.stop()])
  for (const node of [worker, survivor]) node.start()
  await waitUntilUp(worker)
  assert.equal(await waitUntilAllServe('app.test'), serial)
  await waitUntilAllServe('any.wild.test')
})

test("only a node's own key is in a clear file, and none is in a log", () => {
  const withKeys = readLiveFiles(cluster.dir).filter(({ bytes }) => bytes.includes('PRIVATE KEY'))
  assert.deepEqual([...new Set(withKeys.map(({ path }) => basename(path)))], ['identity.json'])
})

/** Only a leader logs an order. The log is read, because the CA does not wait for an election. */
function lastOrderedAt(node: Daemon): number {
  const line = node
    .log()
    .split('\n')
    .findLast((one) => one.includes('ordering a certificate'))
  return line === undefined ? 0 : (JSON.parse(line) as { time: number }).time
}
