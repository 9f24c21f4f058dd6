// Middlewares in real daemons: several worker threads, both engines, and tasks on another node.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { hashSync } from 'bcryptjs'
import { DaemonCluster, runProgram, type Daemon } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { lines, ok } from '#test/support/meshctl.ts'

const httpPort = 18580
const httpsPort = 18543
const cluster = new DaemonCluster()
const nodes: Daemon[] = []
let manager: Daemon

const middlewares = {
  basic: [`basicauth.users=ann:${hashSync('secret', 8)}`, 'basicauth.headerfield=X-User'],
  forward: ['forwardauth.address=http://auth:80/', 'forwardauth.authresponseheaders=Content-Type'],
  limit: ['ratelimit.average=1', 'ratelimit.period=1h', 'ratelimit.burst=5'],
  gzip: ['compress.minresponsebodybytes=1'],
}

/** Opens a new HTTP/2 connection. Returns the response's head and body. */
async function curl({ address }: Daemon, route: string, ...flags: string[]): Promise<string> {
  const authority = `${route}.test:${httpsPort}`
  const { stdout } = await runProgram('curl', [
    ...['-sik', '--http2', '--noproxy', '*', '--resolve', `${authority}:${address}`, ...flags],
    `https://${authority}/`,
  ])
  return stdout
}

before(async () => {
  const workers = ['--ingress-workers', '2']
  manager = await cluster.startNode('manager', { flags: workers })
  const worker = await cluster.startNode('worker', {
    flags: [...workers, '--ingress-engine', 'epoll'],
  })
  nodes.push(manager, worker)
  const ports = `web=${httpPort},websecure=${httpsPort}`
  await ok(
    manager,
    'edge',
    'update',
    '--entrypoint-opt=websecure.tls=true',
    '--entrypoint-add',
    ports,
  )
  await ok(manager, 'edge', 'enable')
  const labels = Object.entries(middlewares).flatMap(([name, options]) => [
    `traefik.http.routers.${name}.rule=Host(\`${name}.test\`)`,
    `traefik.http.routers.${name}.middlewares=${name}`,
    ...options.map((option) => `traefik.http.middlewares.${name}.${option}`),
  ])
  labels.push('traefik.enable=true', 'traefik.http.services.web.loadbalancer.server.port=80')
  const flags = labels.flatMap((label) => ['--label', label])
  // A UDP port starts all workers without load.
  flags.push('--publish', `${httpsPort + 1000}:53/udp`)
  await ok(manager, 'service', 'create', '--name', 'auth', 'meshd/whoami')
  await ok(manager, 'service', 'create', '--name', 'web', ...flags, 'meshd/whoami')
})

after(() => cluster[Symbol.asyncDispose]())

test('forwardauth reaches a service that has no route and no port, from every node', async () => {
  for (const node of nodes) {
    const check = async (): Promise<void> =>
      assert.match(
        await curl(node, 'forward'),
        /^HTTP\/2 200 .*\ntask: .*content-type: text\/plain/s,
      )
    await eventually(check, 60_000, 250)
  }
})

test('basicauth and compress work over HTTP/2', async () => {
  for (const node of nodes) {
    assert.match(await curl(node, 'basic', '-u', 'ann:secret'), /^HTTP\/2 200 .*x-user: ann/s)
    assert.match(await curl(node, 'basic', '-u', 'ann:wrong'), /^HTTP\/2 401 /)
    assert.match(await curl(node, 'gzip', '--compressed'), /content-encoding: zstd.*\ntask: /s)
  }
})

test('the threads of a node share its rate limit, and meshctl sums the nodes', async () => {
  for (const node of nodes) {
    let passed = 0
    for (let count = 0; count < 16; count++) {
      if ((await curl(node, 'limit')).startsWith('HTTP/2 200')) passed += 1
    }
    assert.equal(passed, 5)
  }
  const format = '{{.Name}} {{.Status2xx}} {{.Status4xx}}'
  await eventually(
    async () => {
      const rows = await lines(manager, 'top', '--routes', '--format', format)
      assert.ok(rows.includes('limit@websecure 10 22'), rows.join('\n'))
    },
    30_000,
    500,
  )
})
