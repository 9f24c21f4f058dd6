// `mesh.http` with real clients, on Engine 28, on Engine 20.10 behind ufw, and in a user namespace.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { mountHostPrograms, nginxCommand, nginxConfig } from '#test/e2e/networks/host-programs.ts'
import { callProgram } from '#test/e2e/networks/internal-http-scenarios.ts'
import { ok } from '#test/support/meshctl.ts'
import { sh } from '#test/support/user-namespace.ts'
import { setFiltering, skip, soon, startCluster, taskOn } from './mixed-cluster.ts'

const urls = ['http://api', 'grpc://api:50051', 'http://front']
const nginx = nginxConfig(
  `listen 80; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_next_upstream off;
   location / { proxy_pass http://pool; }`,
  'upstream pool { server api; keepalive 8; }',
)

test('calls between services pass the ingress', { skip }, async (t) => {
  await using scope = new AsyncDisposableStack()
  const { manager, engines, dir } = await startCluster(scope, 'calls')
  const [n1, n2, n3] = engines
  const { flags } = await mountHostPrograms({ dir }, { 'nginx.conf': nginx })
  const ctl = (line: string, ...rest: string[]) => ok(manager, ...line.split(' '), ...rest)
  const create = (nameAndFlags: string, ...command: string[]) =>
    ctl(
      `service create --no-resolve-image --init --network proxy --update-order start-first --update-parallelism 0 --update-monitor 1s --name ${nameAndFlags}`,
      ...flags,
      ...command,
    )
  const results = async () => (await ctl('service logs --raw app')).trim().split('\n')
  const expectTasks = (version: string, count: number) =>
    soon(async () => {
      const lines = await results()
      const counts = urls.map(
        (url) => lines.filter((it) => it.startsWith(`${url} ok ${version} `)).length,
      )
      assert.deepEqual(counts, [count, count, count], lines.join('\n'))
    })

  await ctl('network create --internal --subnet 10.81.0.0/24 proxy')
  await create('foe -d --mode global', 'busybox', 'sleep', '999')
  await create(
    'api --replicas 2 -e GRPC=1 -e VERSION=v1 -l mesh.http=80,50051 -l mesh.callers=app,front:80',
    ...callProgram,
    'serve',
  )
  await create('front --constraint node.hostname==n2', 'busybox', ...nginxCommand)
  await create('app -d --constraint node.hostname==n1', ...callProgram, 'call', ...urls)
  await expectTasks('v1', 2)
  const foes = await Promise.all(engines.map((it) => taskOn(it, 'foe')))
  const vip = /10\.81\.0\.\d+/.exec(await ctl('service inspect api'))?.[0] ?? assert.fail()

  await t.test('they are counted and recorded', async () => {
    await soon(async () => {
      const top = await ctl('top --no-stream')
      assert.match(top, /^api .* \d+\.\d +[\d.]+m?s +0\.0%/m)
      assert.match(top, /^front .*B +[1-9]\d* +- /m)
    })
    assert.match(await sh(n1, 'nft list set ip mesh seen'), new RegExp(`${vip} . tcp . 50051 `))
  })

  await t.test('a tap selects them by the calling service', async () => {
    assert.match(
      await ctl('tap api --client front --summary --no-stream'),
      /^\w+ pool\/.* api\.\d /m,
    )
  })

  await t.test('a request wakes a service, and keeps its path and its headers', async () => {
    const echo = `head=$(while read -r line && expr "$line" : .. >/dev/null; do echo "$line"; done); printf 'HTTP/1.0 200 OK\\r\\n\\r\\n%s' "$head"`
    await create(
      'echo -l mesh.http=81 -l mesh.sleep=5s --constraint node.hostname==n1',
      ...'busybox nc -ll -p 81 -e sh -c'.split(' '),
      echo,
    )
    await soon(async () => assert.equal(await n1.docker('ps', '-qf', 'name=echo'), ''))

    const { id, address } = await taskOn(n3, 'foe')
    const sent = [
      'Host: api',
      'X-Forwarded-Proto: https',
      'Via: 1.1 a',
      'X-Forwarded-For: 192.0.2.7',
    ]
    const headers = [...sent, 'Mesh_Caller: app', 'Accept:', 'User-Agent:'].flatMap((it) => [
      '-H',
      it,
    ])
    const head = await n3.docker(
      'exec',
      id,
      'curl',
      '-sSm30',
      '--path-as-is',
      ...headers,
      'echo:81/a/..//%2f',
    )
    assert.equal(
      head,
      `GET /a/..//%2f HTTP/1.1\r\n${sent.join('\r\n')}, ${address}\r\nMesh-Caller: foe`,
    )
    await assert.rejects(n3.docker('exec', id, 'curl', '-sSm30', '10.81.0.1:7954'), /\(7\)/)
  })

  await t.test('an update, a scaling and a drain fail no call, and admit no other', async () => {
    using intruders = new DisposableStack()
    let attempts = ''
    const front = await taskOn(n2, 'front')
    const ofTasks = Array.from({ length: 20 }, (_, at) => `10.81.0.${at + 2}`)
    const addresses = [vip, ...ofTasks.filter((it) => it !== front.address)]
    for (const { prefix } of foes) {
      const program = [process.execPath, join(import.meta.dirname, 'intruder.ts'), ...addresses]
      const { stdout } = intruders.use(spawn('env', [...prefix, ...program]))
      stdout.on('data', (part: Buffer) => (attempts += part.toString()))
    }

    for (const engine of [n1, n2]) await setFiltering(engine, 1)
    await ctl('service update --env-add VERSION=v2 api')
    for (const engine of [n1, n2]) await setFiltering(engine, 0)
    await ctl('service scale api=3')
    await expectTasks('v2', 3)
    await ctl('node update --availability drain n3')
    await expectTasks('v2', 4)
    await ctl('service scale api=1')
    await soon(async () => {
      const left = await Promise.all(engines.map((it) => it.docker('ps', '-qf', 'name=api')))
      assert.match(left.join(''), /^\w{12}$/)
    })

    for (const line of await results()) {
      assert.match(line, /^(\S+api\S* ok .* app|\S+front ok .* front)$/)
    }
    assert.deepEqual(attempts.match(/connected .*/g), null)
    assert.ok(attempts.includes(`ECONNREFUSED ${vip}\n`), `${vip} was tried`)
  })

  await t.test('open connections end with their permission', async () => {
    await ctl('service update -d --label-add mesh.callers=front api')
    await soon(async () => {
      const failed = (await results()).filter((it) => !it.includes(' ok '))
      assert.deepEqual(new Set(failed.map((it) => it.split(' ')[0])), new Set(urls.slice(0, 2)))
    })
  })
})
