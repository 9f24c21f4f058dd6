import assert from 'node:assert/strict'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { testCertificate } from '#test/src/ingress/entry-point/test-certificate.ts'
import { DaemonCluster, runProgram, type Daemon } from '#test/support/daemon.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { lines, ok, succeeded } from '#test/support/meshctl.ts'
import { HttpsLoad } from './https-load.ts'

const name = 'app.test'
const httpPort = 18480
const port = 18443
const certificate = testCertificate(name, name)
const cluster = new DaemonCluster()
const caFile = join(cluster.dir, 'app.crt')
let manager: Daemon
let worker: Daemon
/** A second node with the manager's ingress engine. */
let sameEngine: Daemon

/** Returns the status and the HTTP version. */
async function curl({ address }: Daemon, url: string, ...flags: string[]): Promise<string> {
  const { code, stdout, stderr } = await runProgram('curl', [
    ...['-sS', '--noproxy', '*', '--cacert', caFile, '-o', '/dev/null', ...flags],
    ...[httpPort, port].flatMap((each) => ['--resolve', `${name}:${each}:${address}`]),
    ...['-w', '%{http_code} %{http_version}', url],
  ])
  assert.equal(code, 0, stderr)
  return stdout
}

/** Sends one request with `openssl s_client`, and returns all that it prints. */
async function sClient({ address }: Daemon, flags: string): Promise<string> {
  const request = `GET / HTTP/1.1\\r\\nHost: ${name}\\r\\nConnection: close\\r\\n\\r\\n`
  const client = `openssl s_client -connect ${address}:${port} -servername ${name} -ign_eof`
  const command = `printf '${request}' | ${client} -CAfile ${caFile} -verify_return_error ${flags}`
  // It fails if the connection ends without close_notify.
  const { code, stdout, stderr } = await runProgram('sh', ['-c', command])
  assert.equal(code, 0, stderr)
  assert.match(stdout, /^HTTP\/1.1 200 /m)
  return stdout
}

before(async () => {
  manager = await cluster.startNode('manager')
  // `node` is a name for epoll.
  worker = await cluster.startNode('worker', { flags: ['--ingress-engine', 'epoll'] })
  sameEngine = await cluster.startNode('worker')
  const keyFile = join(cluster.dir, 'app.key')
  writeFileSync(caFile, certificate.chainPem)
  writeFileSync(keyFile, certificate.keyPem)
  await ok(manager, 'edge', 'update', '--entrypoint-add', `web=${httpPort},websecure=${port}`)
  await ok(manager, 'edge', 'enable')
  await ok(manager, 'cert', 'add', caFile, keyFile)
  await ok(
    manager,
    ...['service', 'create', '--name', 'web', '--replicas', '3', '--update-monitor', '200ms'],
    ...['--label', `mesh.route=${name}:80`, 'meshd/whoami'],
  )
  for (const node of [manager, worker, sameEngine]) {
    const check = async (): Promise<void> =>
      assert.match(await curl(node, `https://${name}:${port}`), /^200/)
    await eventually(check, 60_000, 250)
  }
})

after(() => cluster[Symbol.asyncDispose]())

test('curl follows the redirect, and verifies the site over HTTP/1.1 and HTTP/2', async () => {
  for (const node of [manager, worker]) {
    assert.equal(await curl(node, `http://${name}:${httpPort}`, '-L', '--http1.1'), '200 1.1')
    assert.equal(await curl(node, `https://${name}:${port}`, '--http2'), '200 2')
    assert.equal(await curl(node, `https://${name}:${port}`, '--tls-max', '1.2'), '200 2')
  }
})

test('openssl s_client resumes a session on other nodes, with either engine', async () => {
  const session = join(cluster.dir, 'session')
  for (const [version, from, to] of [
    ['-tls1_3', manager, sameEngine],
    ['-tls1_2', sameEngine, manager],
  ] as const) {
    assert.match(await sClient(from, `${version} -sess_out ${session}`), /^New, /m)
    for (const node of [to, worker]) {
      assert.match(await sClient(node, `${version} -sess_in ${session}`), /^Reused, /m)
    }
  }
})

test('tap shows the requests of every node, and names the middleware that refuses', async () => {
  const labels = [
    `routers.admin.rule=Host(\`${name}\`) && PathPrefix(\`/admin\`)`,
    'routers.admin.tls=true',
    'routers.admin.middlewares=login,office',
    'middlewares.login.forwardauth.address=http://web:80/',
    'middlewares.office.ipallowlist.sourcerange=192.0.2.0/24',
    'services.admin.loadbalancer.server.port=80',
  ].map((label) => `--label-add=traefik.http.${label}`)
  await ok(manager, 'service', 'update', '--label-add=traefik.enable=true', ...labels, 'web')
  const site = `https://${name}:${port}`
  await eventually(async () => assert.match(await curl(worker, `${site}/admin`), /^403/))

  const interrupt = new AbortController()
  let out = ''
  const format = '{{.Node}} {{.Status}} {{.Path}} {{.Task}}|{{.SlowestGuard}}|{{.Middleware}}'
  const tap = meshctl(manager.socketPath, ['tap', 'web', '--path=/a', '--format', format], {
    interrupt: interrupt.signal,
    onOutput: (text) => (out += text),
  })
  try {
    await eventually(() => assert.match(out, /^n2 403 \/admin \|login\S*\|office\S*$/m))
    out = ''
    for (const node of [manager, worker, sameEngine]) {
      for (const path of ['/other', '/a?key=secret']) await curl(node, site + path)
    }
    const expected = ['n1', 'n2', 'n3'].map((node) => `${node} 200 /a?key= web.N||`)
    await eventually(() =>
      assert.deepEqual(out.replaceAll(/\.\d/g, '.N').trim().split('\n').sort(), expected),
    )
  } finally {
    interrupt.abort()
  }
  await succeeded(tap)
})

test("the id of a worker's error page leads to its cause, also after its ingress was killed", async () => {
  const labels = [
    'enable=true',
    'http.routers.idle.rule=Host(`idle.test`)',
    'http.services.idle.loadbalancer.server.port=80',
  ]
  const flags = labels.map((label) => `--label=traefik.${label}`)
  await ok(
    manager,
    'service',
    'create',
    '-d',
    '--name=idle',
    '--replicas=0',
    ...flags,
    'meshd/whoami',
  )

  let id = ''
  await eventually(async () => {
    const url = `http://${sameEngine.address}:${httpPort}/cart?token=secret`
    const { stdout } = await runProgram('curl', [
      '-sS',
      '--noproxy',
      '*',
      '-H',
      'Host: idle.test',
      url,
    ])
    id = /^503 .*\(request (\S+)\)/.exec(stdout)?.[1] ?? assert.fail(stdout)
  })
  const dataDir = join(sameEngine.options.dir, 'data')
  const file = join(dataDir, 'requests/history.jsonl')
  await eventually(() => assert.ok(readFileSync(file, 'utf8').includes(id)))

  process.kill(Number(readFileSync(join(dataDir, 'ingress.pid'), 'utf8')), 'SIGKILL')
  assert.match(
    await ok(manager, 'tap', '--id', id),
    /503 .* GET idle\.test\/cart\?token= reason=".+" service=idle via=n3 id=/,
  )

  await ok(manager, 'edge', 'update', '--forget-requests')
  await waitFor('the worker has deleted its history', () => !existsSync(file))
})

test('a rolling update fails no request over HTTPS/1.1 or HTTP/2', async () => {
  const taskIds = (): Promise<string[]> =>
    lines(manager, 'service', 'ps', 'web', '-q', '--filter', 'desired-state=running')
  const old = await taskIds()
  const ca = certificate.chainPem
  const load = new HttpsLoad([manager, worker].map(({ address }) => ({ address, port, name, ca })))
  const moreRequests = (): Promise<void> => {
    const counts = Object.values(load.completed)
    return waitFor('all kinds of clients get responses', () =>
      Object.values(load.completed).every((count, index) => count > (counts[index] ?? 0) + 5),
    )
  }
  try {
    await moreRequests()
    await ok(manager, 'service', 'update', '--env-add', 'VERSION=2', 'web')
    await moreRequests()
  } finally {
    await load.end()
  }
  assert.deepEqual(load.failures, [])
  const current = await taskIds()
  assert.equal(current.filter((id) => !old.includes(id)).length, 3)
})
