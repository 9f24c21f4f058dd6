import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

test('service create prints the progress of each task, and then the URLs', async () => {
  await using server = await startApi()
  const args = ['service', 'create', '--name', 'web', '--replicas', '2', '-p', '8080:80', 'img']
  const { code, out, err } = await meshctl(server.socketPath, args)
  assert.equal(code, 0, err)
  const [id, ...lines] = out.trimEnd().split('\n')
  assert.match(id ?? '', /^[0-9a-z]{25}$/)
  assert.deepEqual(lines, [
    'web.1: running on n1',
    'web.2: running on n2',
    'service web converged',
    'reachable at:',
    '  http://127.0.0.1:8080',
    '  http://127.0.0.2:8080',
    '  http://127.0.0.3:8080',
  ])
})

test('a host-mode port has a URL only on the nodes of its tasks', async () => {
  await using server = await startApi()
  const args = ['service', 'create', '-p', 'published=443,target=80,mode=host', 'img']
  const { code, out, err } = await meshctl(server.socketPath, args)
  assert.equal(code, 0, err)
  assert.match(
    out,
    /running on n1\n.*\npublished, but not checked.*\n {2}https:\/\/127\.0\.0\.1:443\n$/,
  )
})

test('warns of a port that a node could not bind, and omits its URL', async () => {
  await using server = await startApi()
  server.mesh.portConflicts['8080'] = 'another program listens there'
  const args = ['service', 'create', '-p', '8080:80', 'img']
  const { code, out, err } = await meshctl(server.socketPath, args)
  assert.equal(code, 0)
  assert.doesNotMatch(out, /127\.0\.0\.1:8080/)
  assert.match(out, /127\.0\.0\.2:8080/)
  assert.equal(err, 'warning: port 8080 is closed on n1: "another program listens there"\n')

  const id = out.slice(0, 25)
  const service = await meshctl(server.socketPath, ['service', 'inspect', '--pretty', id])
  assert.match(service.out, /Closed Ports:\n 8080 on n1: "another program listens there"/)
  const node = await meshctl(server.socketPath, ['node', 'inspect', '--pretty', 'n1'])
  assert.match(node.out, /Closed Ports:\n 8080: "another program listens there"/)
})

test('prints the URLs of a listen label, and warns of a closed UDP port', async () => {
  await using server = await startApi()
  server.mesh.portConflicts['53/udp'] = 'permission denied'
  const ports = ['-p', '8080:80', '-p', '53:53/udp', '-l', 'mesh.ingress.8080.listen=fd00::7']
  const { out, err } = await meshctl(server.socketPath, ['service', 'create', ...ports, 'img'])
  assert.deepEqual(out.match(/\w+:\/\/\S+/g)?.toSorted(), [
    'http://[fd00::7]:8080',
    'udp://127.0.0.2:53',
    'udp://127.0.0.3:53',
  ])
  assert.match(out, /:8080\npublished, but not checked.*\n {2}udp:/)
  assert.equal(err, 'warning: port 53/udp is closed on n1: "permission denied"\n')
})

test('--detach and --quiet print only the id', async () => {
  await using server = await startApi()
  for (const flag of ['--detach', '--quiet']) {
    const { code, out } = await meshctl(server.socketPath, ['service', 'create', flag, 'img'])
    assert.equal(code, 0)
    assert.match(out, /^[0-9a-z]{25}\n$/)
  }
})

test('flags after the image belong to the container', async () => {
  await using server = await startApi()
  const args = ['service', 'create', '-d', '--name', 'a', 'img', 'sh', '-c', 'x y', '--name', 'z']
  assert.equal((await meshctl(server.socketPath, args)).code, 0)
  const format = '{{json .Spec.TaskTemplate.ContainerSpec.Args}}'
  const { out } = await meshctl(server.socketPath, ['service', 'inspect', '-f', format, 'a'])
  assert.equal(out, '["sh","-c","x y","--name","z"]\n')
})

test('a template sees missing optional fields as null, and {{json .}} omits them', async () => {
  await using server = await startApi()
  const create = ['service', 'create', '-d', '--name', 'a', 'img', 'sh']
  assert.equal((await meshctl(server.socketPath, create)).code, 0)
  const inspect = async (format: string): Promise<string> =>
    (await meshctl(server.socketPath, ['service', 'inspect', '-f', format, 'a'])).out
  assert.equal(await inspect('{{json .UpdateStatus}} {{json .PreviousSpec}}'), 'null null\n')
  assert.doesNotMatch(await inspect('{{json .}}'), /UpdateStatus/)
  assert.equal(await inspect('{{.Nothing}}'), '')
})

test('explains once why tasks cannot be placed, and exits with 6 at the timeout', async () => {
  await using server = await startApi()
  server.mesh.pendingServices.set('web', 'no suitable node')
  const { code, out, err } = await meshctl(server.socketPath, [
    ...['service', 'create', '--name', 'web', '--constraint', 'node.role==worker'],
    ...['--timeout', '5s', 'img'],
  ])
  assert.equal(code, 6)
  assert.match(out, / \* 3 nodes: constraint node\.role==worker not satisfied\nhint: /)
  assert.equal(out.match(/tasks are waiting for a node/g)?.length, 1)
  assert.match(
    err,
    /^error: service web did not converge within 5 s: 0 out of 1 tasks are running\nwhy: /,
  )
})

test('draws a progress bar for each task on a terminal', async () => {
  await using server = await startApi()
  const args = ['service', 'create', '--name', 'web', 'img']
  const { out } = await meshctl(server.socketPath, args, { isTerminal: true })
  assert.match(out, /overall progress: 1 out of 1 tasks/)
  assert.match(out, /web\.1 {2}running +\[=+>\] n1/)
})

test('Ctrl-C stops the wait and leaves the service', async () => {
  await using server = await startApi()
  server.mesh.pendingServices.set('web', 'no suitable node')
  const interrupt = AbortSignal.abort()
  const args = ['service', 'create', '--name', 'web', 'img']
  const { code, err } = await meshctl(server.socketPath, args, { interrupt })
  assert.equal(code, 130)
  assert.match(err, /continues in the background/)
  assert.equal((await meshctl(server.socketPath, ['service', 'ps', 'web'])).code, 0)
})

test("lists and inspects services in Docker's formats", async () => {
  await using server = await startApi()
  await meshctl(server.socketPath, [
    ...['service', 'create', '-d', '--name', 'web', '--replicas', '2', '-p', '8080:80', 'img:1'],
  ])
  const ls = await meshctl(server.socketPath, ['service', 'ls'])
  const [head, row] = ls.out.split('\n')
  assert.equal(head, 'ID             NAME      MODE         REPLICAS   IMAGE     PORTS')
  assert.match(row ?? '', /^[0-9a-z]{12} {3}web +replicated {3}2\/2 {8}img:1 {5}\*:8080->80\/tcp$/)
  const ps = await meshctl(server.socketPath, [
    ...['service', 'ps', 'web', '--filter', 'desired-state=running'],
    ...['--format', '{{.Name}} {{.Node}} {{.CurrentState}}'],
  ])
  assert.match(ps.out, /^web\.1 n1 Running .* ago\nweb\.2 n2 Running .* ago\n$/)
  const pretty = await meshctl(server.socketPath, ['service', 'inspect', '--pretty', 'web'])
  assert.match(pretty.out, /Replicas:\t2\n/)
  const json = await meshctl(server.socketPath, ['service', 'ls', '--format', 'json'])
  assert.equal((JSON.parse(json.out) as { Name: string }).Name, 'web')
})

test('scale takes several services, and retries after a version conflict', async () => {
  await using server = await startApi()
  for (const name of ['a', 'b']) {
    await meshctl(server.socketPath, ['service', 'create', '-d', '--name', name, 'img'])
  }
  const propose = server.mesh.propose.bind(server.mesh)
  let isFirst = true
  server.mesh.propose = async (changes, options) => {
    const [change] = changes
    if (isFirst && change?.kind === 'update') {
      isFirst = false
      await propose([{ ...change, ifVersion: null }])
    }
    return propose(changes, options)
  }
  const { code, out, err } = await meshctl(server.socketPath, ['service', 'scale', 'a=3', 'b=0'])
  assert.equal(code, 0, err)
  assert.match(out, /a scaled to 3\nb scaled to 0\n/)
  const ls = await meshctl(server.socketPath, [
    'service',
    'ls',
    '--format',
    '{{.Name}} {{.Replicas}}',
  ])
  assert.equal(ls.out, 'a 3/3\nb 0/0\n')
})

test('lists, updates and inspects nodes', async () => {
  await using server = await startApi()
  const ls = await meshctl(server.socketPath, ['node', 'ls'])
  assert.match(ls.out, /^ID +HOSTNAME +STATUS +AVAILABILITY +MANAGER STATUS +RUNTIME/)
  assert.match(ls.out, / \* +n1 +Ready +Active +Leader +process \(no containers\)/)
  const quiet = await meshctl(server.socketPath, ['node', 'ls', '-q'])
  assert.deepEqual(quiet.out.trimEnd().split('\n').toSorted(), server.mesh.nodeIds.toSorted())
  await meshctl(server.socketPath, [
    ...['node', 'update', '--availability', 'drain', '--label-add', 'disk=ssd', 'n2'],
  ])
  const format = '{{.Spec.Availability}} {{index .Spec.Labels "disk"}}'
  const one = await meshctl(server.socketPath, ['node', 'inspect', '-f', format, 'n2'])
  assert.equal(one.out, 'drain ssd\n')
  const self = await meshctl(server.socketPath, ['node', 'inspect', '--pretty', 'self'])
  assert.match(self.out, new RegExp(`ID:\\s+${server.mesh.self}`))
  assert.match(self.out, /^Ingress Engine:\s+epoll \(requested\)$/m)
  const ps = await meshctl(server.socketPath, ['node', 'ps'])
  assert.match(ps.out, /^ID +NAME/)
})

test('node ls shows the status message of a node whose engine is down', async () => {
  await using server = await startApi()
  const stored = server.mesh.view().catalog.get('node', server.mesh.self)
  assert.ok(stored !== undefined)
  const Status = { State: 'ready', Message: 'the container engine does not respond', Addr: 'a' }
  const body = { ...(stored.body as object), Status }
  await server.mesh.propose([{ kind: 'update', object: { ...stored, body }, ifVersion: null }])
  const ls = await meshctl(server.socketPath, ['node', 'ls'])
  assert.match(ls.out, / \* +n1 +Ready +Active +Leader .* the container engine does not respond$/m)
  assert.match(ls.out, / n2 +Ready +Active +\S* *process \(no containers\)/)
})

test('join-token prints the join command, and rotates the token', async () => {
  await using server = await startApi()
  const full = await meshctl(server.socketPath, ['swarm', 'join-token', 'worker'])
  const token = /meshd up --join (SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25})@127\.0\.0\.1:2377\n/.exec(
    full.out,
  )
  assert.ok(token?.[1] !== undefined, full.out)
  const before = await meshctl(server.socketPath, ['swarm', 'join-token', '-q', 'worker'])
  assert.equal(before.out, `${token[1]}\n`)
  const after = await meshctl(server.socketPath, [
    'swarm',
    'join-token',
    '-q',
    '--rotate',
    'worker',
  ])
  assert.notEqual(after.out, before.out)
})

test('each kind of failure has its exit code and a helpful message', async (t) => {
  await using server = await startApi()
  await meshctl(server.socketPath, ['service', 'create', '-d', '--name', 'web', 'img'])
  const cases: readonly (readonly [string, string[], number, RegExp])[] = [
    ['an unknown flag', ['service', 'create', '--replica', '3', 'x'], 2, /--replica'/],
    ['an unknown command', ['service', 'creat'], 2, /Did you mean create/],
    ['no image', ['service', 'create'], 2, /image/],
    ['a bad port', ['service', 'create', '-p', '1:2:3', 'x'], 2, /invalid --publish "1:2:3"/],
    [
      'an address to publish on',
      ['service', 'create', '-p', '10.0.0.1:80:80', 'x'],
      2,
      /every node/,
    ],
    ['a bad size', ['service', 'create', '--limit-memory', 'lots', 'x'], 2, /512m/],
    ['a bad duration', ['service', 'create', '--timeout', '5', 'x'], 2, /1m30s/],
    ['a bad mode', ['service', 'create', '--mode', 'job', 'x'], 2, /replicated or global/],
    ['a bad filter', ['service', 'ls', '-f', 'web'], 2, /key=value/],
    ['a bad template', ['service', 'ls', '--format', '{{.Nope}}'], 2, /fields here: ID, Name/],
    ['a bad role', ['swarm', 'join-token', 'boss'], 2, /manager or worker/],
    ['a bad host', ['-H', 'ftp://x', 'info'], 2, /unix:\/\//],
    ['no such service', ['service', 'inspect', 'nosuch'], 3, /no such service: nosuch/],
    ['no such node', ['node', 'inspect', 'nosuch'], 3, /nosuch not found/],
    ['one of several missing', ['service', 'ps', 'web', 'nosuch'], 3, /no such service: nosuch/],
    [
      'a name that is taken',
      ['service', 'create', '--name', 'web', 'x'],
      4,
      /why: it belongs to web/,
    ],
    [
      'no daemon at the address',
      ['-H', 'unix:///nowhere/x.sock', 'info'],
      5,
      /try: start it .*`meshd up`/,
    ],
    [
      'an unsupported field',
      ['service', 'create', '--publish', '80:80/sctp', 'x'],
      1,
      /"sctp" is not supported/,
    ],
  ]
  for (const [name, args, code, message] of cases) {
    await t.test(name, async () => {
      const result = await meshctl(server.socketPath, args)
      assert.equal(result.code, code, result.err)
      assert.match(result.err, message)
    })
  }
  assert.equal((await meshctl(server.socketPath, ['--help'])).code, 0)
})

test('exits with 5 without a leader, and names the unreachable managers', async () => {
  await using server = await startApi()
  server.mesh.fault = new MeshError({ code: 'raft/no-leader', unreachable: ['n2'] })
  const { code, err } = await meshctl(server.socketPath, ['service', 'ls'])
  assert.equal(code, 5)
  assert.match(err, /why: managers that cannot be reached: n2/)
})

test('service rm continues after a missing service, and exits with 3', async () => {
  await using server = await startApi()
  await meshctl(server.socketPath, ['service', 'create', '-d', '--name', 'web', 'img'])
  const { code, out } = await meshctl(server.socketPath, ['service', 'rm', 'nope', 'web'])
  assert.equal(code, 3)
  assert.equal(out, 'web\n')
})

test('4,000 ports are accepted; more, or too many separate ones, are refused with the reason', async () => {
  await using server = await startApi()
  const create = (...flags: string[]) =>
    meshctl(server.socketPath, ['service', 'create', '-d', ...flags, 'img'])
  assert.equal((await create('-p', '10000-13999:10000-13999')).err, '')
  for (const range of ['20000-24000', '20000-30000']) {
    assert.match((await create('-p', `${range}:${range}`)).err, /at most 4000 ports/)
  }
  const Ports = Array.from({ length: 1100 }, (_, at) => ({
    TargetPort: 20_000 + 2 * at,
    PublishedPort: 20_000 + at,
  }))
  const spec = { TaskTemplate: { ContainerSpec: { Image: 'img' } }, EndpointSpec: { Ports } }
  assert.match((await server.call('POST', '/services/create', spec)).text, /1100 separate ranges/)
})

test('create and update print the warning that start-first falls back', async () => {
  await using server = await startApi()
  const flags = ['--update-order', 'start-first', '-p', 'mode=host,published=8080,target=80']
  const created = await meshctl(server.socketPath, [
    'service',
    'create',
    '-d',
    '--name',
    'a',
    ...flags,
    'img',
  ])
  const updated = await meshctl(server.socketPath, ['service', 'update', '-d', '--force', 'a'])
  for (const { err } of [created, updated]) assert.match(err, /^warning: start-first falls back/)
})

test('service restart forces an update, and leaves a stopped service alone', async () => {
  await using server = await startApi()
  const run = (...args: string[]) => meshctl(server.socketPath, ['service', ...args])
  for (const name of ['web', 'api']) await run('create', '--detach', '--name', name, 'img')
  assert.equal((await run('restart', '--detach', 'web', 'api')).out, 'web\napi\n')
  const format = '{{.Spec.TaskTemplate.ForceUpdate}}'
  assert.equal((await run('inspect', '--format', format, 'web', 'api')).out, '1\n1\n')
  await run('stop', '--detach', 'web')
  assert.match((await run('restart', 'web')).err, /is stopped\n.*service start web/)
})

test('service start has one timeout for all services, and names each that has missed it', async () => {
  await using server = await startApi()
  const names = ['a', 'b', 'c', 'd', 'e']
  let pauses = 0
  const options = { hasVirtualTime: true, onSleep: () => pauses++ }
  const run = (...args: string[]) => meshctl(server.socketPath, ['service', ...args], options)
  for (const name of names) {
    server.mesh.pendingServices.set(name, 'no suitable node')
    await run('create', '--detach', '--name', name, 'img')
  }
  await run('stop', '--detach', ...names)

  const { code, out, err } = await run('start', '--timeout', '2s', ...names)
  assert.equal(code, 6)
  assert.ok(out.startsWith('a\nb\nc\nd\ne\n'), out)
  assert.equal(err.match(/did not converge within 2 s/g)?.length, names.length)
  assert.equal(pauses, 10)
})

test('suggests the full name of a service, and the noun of a command', async () => {
  await using server = await startApi()
  const errorOf = async (...args: string[]) => (await meshctl(server.socketPath, args)).err
  await errorOf('service', 'create', '-d', '--name', 'shop_web', 'img')
  for (const verb of ['logs', 'restart']) {
    for (const name of ['web', 'shop', 'shop-web']) {
      assert.match(await errorOf('service', verb, name), /did you mean shop_web\?/)
    }
  }
  assert.match(await errorOf('logs', '-f', 'web'), /`meshctl service logs` or `meshctl stack logs`/)
})
