// Exit code 0 of a command that waits means that its routes are served.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { examineRoutes } from '#api/edge/route-list.ts'
import { routesCheck } from '#manager/health/route-rules.ts'
import { toJson } from '#model/catalog-object.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { serviceView } from '#model/service.ts'
import { tasksOf } from '#model/task.ts'
import { storeTrafficState } from '#model/traffic/state.ts'
import { startApi } from '#test/support/api-server.ts'
import { diagnose, examinationOf } from '#test/support/fakes/examination.ts'
import { meshctl, type FakeIoOptions } from '#test/support/fakes/fake-io.ts'
import type { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { reportListening } from '#test/support/fakes/listening-tasks.ts'

type Labels = Record<string, string>

const site = { 'mesh.route': 'a.test:80' }
const wrongPort = { 'mesh.route': 'a.test:81' }
const misspelt = { ...site, 'mesh.route.middlewares': 'logn@file' }
/** A person who agrees to every question before a change. */
const agreeing = { isTerminal: true, line: 'y' }

const traefikSite = (name: string, priority: number, port = 80): Labels => ({
  'traefik.enable': 'true',
  [`traefik.http.routers.${name}.rule`]: 'Host(`a.test`)',
  [`traefik.http.routers.${name}.priority`]: `${priority}`,
  [`traefik.http.services.${name}.loadbalancer.server.port`]: `${port}`,
})

function deleteTasks(mesh: FakeMesh): void {
  for (const ref of mesh.view().catalog.list('task')) {
    mesh.apply([{ kind: 'delete', ref, ifVersion: null }])
  }
}

/** Completes a rollback or a stop, which the fake cluster does not do by itself. */
function actAsLeader(mesh: FakeMesh): void {
  for (const object of mesh.view().catalog.list('service')) {
    const service = serviceView(object)
    if (service.mesh.isStopped) deleteTasks(mesh)
    if (service.updateStatus?.State !== 'rollback_started') continue
    const UpdateStatus = { ...service.updateStatus, State: 'rollback_completed' }
    const body = toJson({ ...service.body, UpdateStatus })
    mesh.apply([{ kind: 'update', object: { ...object, body }, ifVersion: null }])
  }
}

/** Starts a cluster with an edge. Its tasks listen on `ports`. */
async function start(t: TestContext) {
  const server = await startApi()
  t.after(() => server[Symbol.asyncDispose]())
  const { mesh, socketPath } = server
  const ports = [80]
  const onSleep = (): void => {
    actAsLeader(mesh)
    reportListening(mesh, ports)
  }

  const run = (command: string, options: FakeIoOptions = {}) =>
    meshctl(socketPath, command.split(' '), {
      hasVirtualTime: true,
      onSleep,
      ...options,
    })
  const deploy = (stack: string, labels: Labels, options: FakeIoOptions = {}) => {
    const input = JSON.stringify({ services: { web: { image: 'i', deploy: { labels } } } })
    return run(`stack deploy --timeout 7s -c - ${stack}`, { input, ...options })
  }
  await run('edge enable')
  return { mesh, ports, run, deploy }
}

test('a broken route fails its deploy at once, also an unchanged deploy, and nothing is undone', async (t) => {
  const { run, deploy } = await start(t)
  for (let round = 0; round < 2; round++) {
    const { code, out, err } = await deploy('s', misspelt)
    assert.equal(code, 1, err)
    assert.match(err, /a route of s_web is not served\nwhy: route a.test@mesh: .*logn@file/)
    assert.doesNotMatch(out, /converged|waiting for route/)
  }
  assert.match((await run('service inspect s_web')).out, /logn@file/)
  assert.equal((await deploy('other', { 'mesh.route': 'b.test:80' })).code, 0)
  assert.equal((await deploy('s', site)).code, 0)
})

test('an update or a rollback that breaks a working site fails, but a scale does not', async (t) => {
  const { run } = await start(t)
  const steps = [
    ['create --name web --route a.test:80 i', 0],
    ['update -q --label-add mesh.route.middlewares=logn@file web', 1],
    ['update --label-rm mesh.route.middlewares web', 0],
    ['rollback web', 1],
    ['scale web=2', 0],
    ['update --detach web', 0],
  ] as const
  for (const [command, expected] of steps) {
    const { code, err } = await run(`service ${command}`, agreeing)
    assert.equal(code, expected, `${command}: ${err}`)
  }
})

test('a mistyped port fails at once if a task has long served at the former port', async (t) => {
  const { mesh, run } = await start(t)
  await run('service create --name web --route a.test:80 i')
  const RoutePorts = [
    { Name: 'http/web/a.test@mesh', Protocol: 'tcp', TargetPort: 81, FormerPort: 80 },
  ] as const
  const onSleep = (): void => {
    for (const { id, body } of tasksOf(mesh.view().catalog)) {
      const RunningAt = formatRfc3339(Date.now() - 31_000)
      mesh.putTask(id, body.ServiceID, { ...body, RoutePorts, RunningAt })
    }
    reportListening(mesh, [80])
  }

  const { code, out, err } = await run('service update --label-add mesh.route=a.test:81 web', {
    ...agreeing,
    onSleep,
  })
  assert.equal(code, 1, err)
  assert.doesNotMatch(out, /waiting for route/)
  assert.match(err, /still serve at the former port 80, but their next restart takes the site down/)

  // The doctor goes on saying so, after the error of the deploy has scrolled away.
  const view = mesh.view()
  const routes = examineRoutes(view, new Map(), mesh.self)
  const { Findings } = diagnose([routesCheck], examinationOf({ view, routes }))
  assert.deepEqual(
    Findings.map(({ Severity, Problem }) => `${Severity}: ${Problem}`),
    [
      'warning: the next restart of web takes down route a.test@mesh: the labels name port 81, which is closed; the running tasks still serve at the former port 80',
    ],
  )
})

test('a closed port fails at the timeout, and a port that opens before it does not', async (t) => {
  const { ports, run, deploy } = await start(t)
  const created = await run('service create --timeout 7s --name web --route b.test:81 i')
  for (const { code, out, err } of [created, await deploy('s', wrongPort)]) {
    assert.equal(code, 1, err)
    assert.equal(out.match(/waiting for route/g)?.length, 1)
    assert.match(err, /no task of \S*web accepts connections on port 81/)
  }

  const onOutput = (text: string): void => {
    if (text.startsWith('waiting for route')) ports.push(81)
  }
  const { code, out } = await deploy('s', wrongPort, { onOutput })
  assert.equal(code, 0)
  assert.match(out, /waiting for route.*\nstack s converged\n/)
})

test('a closed port of a task that has run for an hour fails without a wait', async (t) => {
  const { mesh, deploy } = await start(t)
  await deploy('s', site)
  const [task = assert.fail()] = mesh.view().catalog.list('task')
  const body = toJson({
    ...(task.body as object),
    RunningAt: formatRfc3339(Date.now() - 3_600_000),
  })
  mesh.apply([{ kind: 'update', object: { ...task, body }, ifVersion: null }])

  const { code, out, err } = await deploy('s', wrongPort)
  assert.equal(code, 1, err)
  assert.doesNotMatch(out, /waiting for route/)
})

test('a stack that joins a site succeeds only if its own port accepts', async (t) => {
  const { run, deploy } = await start(t)
  await deploy('blue', traefikSite('blue', 100))
  const create = (stack: string, labels: Labels) => {
    const flags = Object.entries({ ...labels, 'com.docker.stack.namespace': stack }).map(
      ([name, value]) => `--label=${name}=${value}`,
    )
    return run(`service create --timeout 7s --name ${stack}_web ${flags.join(' ')} i`, agreeing)
  }

  assert.equal((await create('replica', traefikSite('blue', 100, 81))).code, 1)
  assert.equal((await create('standby', traefikSite('standby', 50))).code, 0)
  assert.equal((await create('green', traefikSite('green', 200))).code, 0)
  assert.match((await run('route explain http://a.test')).out, /green_web/)
})

test("a new password leaves another stack's path on the site served", async (t) => {
  const { deploy } = await start(t)
  const api = { 'mesh.route': 'a.test/api:80' }
  const guarded = { ...site, 'mesh.route.password': 'ann:{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM=' }
  for (const [stack, labels] of [
    ['front', site],
    ['api', api],
    ['front', guarded],
    ['api', api],
  ] as const) {
    const { code, err } = await deploy(stack, labels)
    assert.equal(code, 0, err)
  }
})

const withoutListener = {
  'zero replicas': '--replicas=0 --route=a.test:81',
  'a stopped service': '--label=mesh.stopped=true --route=a.test:81',
  'a dummy port without a rule':
    '--label=traefik.enable=true --label=traefik.http.services.x.loadbalancer.server.port=9999',
}

for (const [name, flags] of Object.entries(withoutListener)) {
  test(`no failure: ${name}`, async (t) => {
    const { run } = await start(t)
    const { code, err } = await run(`service create --timeout 7s --name web ${flags} i`)
    assert.equal(code, 0, err)
  })
}

test('no failure: a disabled edge', async (t) => {
  const { run, deploy } = await start(t)
  await run('edge disable')
  assert.equal((await deploy('s', { ...misspelt, ...wrongPort })).code, 0)
})

test('no failure: a sleeping service', async (t) => {
  const { mesh, deploy } = await start(t)
  const labels = { ...site, 'mesh.sleep': '10m' }
  await deploy('s', labels)
  const { catalog } = mesh.view()
  const [service = assert.fail()] = catalog.list('service')
  const At = formatRfc3339(Date.now())
  const Sleep = { IsAsleep: true, Nodes: [], At, IdleSince: At }
  mesh.apply([storeTrafficState(catalog, service.id, { Sleep })])
  deleteTasks(mesh)

  const { code, err } = await deploy('s', labels)
  assert.equal(code, 0, err)
})

const loginAt = (address: string): Labels => ({
  ...site,
  'mesh.route.middlewares': 'login',
  'traefik.http.middlewares.login.forwardauth.address': `http://${address}/`,
})

test('a login in the cluster must exist, run and accept', async (t) => {
  const { ports, run, deploy } = await start(t)
  const errorOf = async () => (await deploy('s', loginAt('sso:4180'))).err
  assert.match(await errorOf(), /not served\nwhy: .*asks sso, but no service has that name/)

  await run('service create -d --name sso --replicas 0 i')
  assert.match(await errorOf(), /not served\nwhy: .*its login sso is stopped/)
  await run('service scale -d sso=1')
  assert.match(await errorOf(), /login cannot answer: no task of sso .* 4180\ntry: .*--detach/)

  ports.push(4180)
  assert.equal((await deploy('s', loginAt('sso:4180'))).code, 0)
  assert.equal((await deploy('s', loginAt('sso.example.com'), agreeing)).code, 0)
})

const routerLabels = (name: string, rule: string): Labels => ({
  'traefik.enable': 'true',
  [`traefik.http.routers.${name}.rule`]: rule,
})
const apiRule = 'Host(`a.test`) && PathPrefix(`/api`)'
const frontRouter = routerLabels('front', 'Host(`a.test`) || Host(`www.shop.a.test`)')

/** Returns a file in which the longer rule of `front` takes the requests of `api`. */
function outrankingFile({ front = {}, api = {} }: { front?: Labels; api?: Labels }): string {
  const serviceWith = (name: string, labels: Labels) => ({
    image: 'i',
    deploy: {
      labels: { ...labels, [`traefik.http.services.${name}.loadbalancer.server.port`]: '80' },
    },
  })
  return JSON.stringify({
    services: {
      front: serviceWith('front', { ...frontRouter, ...front }),
      api: serviceWith('api', { ...routerLabels('api', apiRule), ...api }),
    },
  })
}

test('an outranked route fails each deploy that does not accept it, but no rollback', async (t) => {
  const { run } = await start(t)
  const input = outrankingFile({})
  const { code, err } = await run('stack deploy -c - s', { input })
  assert.equal(code, 1)
  assert.match(
    err,
    /route api: all its requests go to route front of service s_front\ntry: .*--accept site:a.test\/api:s$/m,
  )
  assert.match((await run('route ls')).out, /^api .* outranked by front$/m)

  assert.equal((await run('stack deploy --accept site:a.test/api:s -c - s', { input })).code, 0)
  assert.equal((await run('stack deploy -c - s', { input })).code, 1)
  assert.equal((await run('service update s_api')).code, 1)
  assert.equal((await run('service rollback s_api')).code, 0)
})

const allowedOrders = {
  'the winner has a priority': { front: { 'traefik.http.routers.front.priority': '99' } },
  'the loser has a priority': { api: { 'traefik.http.routers.api.priority': `${apiRule.length}` } },
  'the site is shared': { front: { 'mesh.route.share-with': 's_api' } },
  'both routes do the same': { api: { 'traefik.http.routers.api.service': 'front' } },
  'another host remains': {
    api: { 'traefik.http.routers.api.rule': 'Host(`a.test`) || Host(`b.test`)' },
  },
  'the winner redirects': {
    front: {
      'traefik.http.routers.front.middlewares': 'https',
      'traefik.http.middlewares.https.redirectscheme.scheme': 'https',
    },
  },
}

for (const [name, labels] of Object.entries(allowedOrders)) {
  test(`no failure for an outranked route: ${name}`, async (t) => {
    const { run } = await start(t)
    const { code, err } = await run('stack deploy -c - s', { input: outrankingFile(labels) })
    assert.equal(code, 0, err)
  })
}

test("no failure: a broken router that its entry point's redirect hides", async (t) => {
  const { run, deploy } = await start(t)
  const labels = {
    ...traefikSite('old', 1),
    'traefik.http.routers.old.entrypoints': 'web',
    'traefik.http.routers.old.middlewares': 'gone@file',
  }
  assert.equal((await deploy('s', labels)).code, 1)
  assert.equal((await run('edge update --entrypoint-opt web.redirect-to=websecure')).code, 0)
  assert.equal((await deploy('s', labels)).code, 0)
})
