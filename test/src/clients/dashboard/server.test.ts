import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, existsSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { startDashboard } from '#clients/dashboard/server/dashboard-server.ts'
import type { ActionPlan } from '#clients/dashboard/server/service-actions.ts'
import { describeSpecChange, specChanges } from '#model/spec-changes.ts'
import type { ApiService } from '#model/responses/objects.ts'
import type { ReleaseRecord } from '#model/responses/releases.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'
import type { ClusterStats } from '#model/stats/stats-api.ts'
import type { DocumentDelta } from '#model/responses/document-delta.ts'
import { tasksOfService } from '#model/task.ts'
import { restorePointOf, storeRestorePoint } from '#model/volumes/restore-point.ts'
import { createVolume } from '#model/volumes/volume.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { DashboardSession, nextEvent } from '#test/support/dashboard-session.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { pauseNewestRelease, startReleasedStack } from '#test/support/released-stack.ts'
import { fullSpec, type RenderedService } from '../../api/service-spec.ts'

const dir = mkdtempSync(join(tmpdir(), 'meshd-dashboard-'))
after(() => rmSync(dir, { recursive: true }))

/** Starts a dashboard for these daemons, and signs in. */
async function signedIn(daemons: readonly { socketPath: string }[], isReadOnly = false) {
  const scope = new AsyncDisposableStack()
  const addresses = daemons.map(({ socketPath: path }) => ({ kind: 'unix', path }) as const)
  const client = scope.use(new MeshClient(...addresses))
  const printed: string[] = []
  const onSignIn = (address: string): void => void printed.push(address)
  const dashboard = scope.use(await startDashboard({ client, port: 0, isReadOnly, onSignIn }))
  printed.push(dashboard.address())
  const browser = new DashboardSession(dashboard.address())
  assert.equal(await browser.signIn(), 200)
  return Object.assign(browser, { printed, [Symbol.asyncDispose]: () => scope.disposeAsync() })
}

/** Starts a daemon that gives fixed responses. */
async function startFixedDaemon(name: string, listener: RequestListener) {
  const socketPath = join(dir, name)
  const server = createServer(listener)
  await once(server.listen(socketPath), 'listening')
  return { socketPath, [Symbol.dispose]: () => server.close().closeAllConnections() }
}

const startManager = (name: string) => startApi({}, { nodes: [name] })

const serviceOf = async (api: ApiServer): Promise<RenderedService> =>
  (await api.call('GET', '/services/full')).json as RenderedService

test('an address signs in once, and the next one is printed', async () => {
  await using api = await startApi()
  await using first = await signedIn([api])
  const [used = '', next = ''] = first.printed
  assert.match(used, /^http:\/\/127\.0\.0\.1:\d+\/#token=[\w-]{32}$/)
  const late = new DashboardSession(used)
  assert.equal(await late.signIn(), 401)
  assert.equal((await late.call('/api/mesh/whoami')).status, 401)
  const token = { authorization: `Bearer ${next.split('=')[1]}` }
  assert.equal((await late.call('/api/mesh/whoami', { headers: token })).status, 401)
  const second = new DashboardSession(next)
  assert.equal(await second.signIn(), 200)
  for (const browser of [first, second]) {
    const { body, headers } = await browser.call('/api/mesh/whoami')
    assert.deepEqual(JSON.parse(body), { User: '(socket)', Role: 'admin' })
    assert.equal(headers['set-cookie'], undefined)
    assert.match(String(headers['content-security-policy']), /^default-src 'none'(?!.*unsafe)/)
  }
})

test('only the changed routes and figures travel to the dashboard, and the browser gets all', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  await using browser = await signedIn([api])
  await api.call('POST', '/mesh/edge', { Enabled: true })
  let since = 'none'

  for (const Name of ['b', 'c', 'a']) {
    const Labels = { 'mesh.route': `${Name}.test:80` }
    await api.call('POST', '/services/create', {
      Name,
      Labels,
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
    })
    const { Token, Changed } = (await api.call('GET', `/mesh/routes?since=${since}`))
      .json as DocumentDelta
    since = Token
    assert.deepEqual(
      (Changed['Routes'] as ApiRouter[]).map((it) => it.ServiceName),
      [Name],
    )

    const shown: unknown = JSON.parse((await browser.call('/api/mesh/routes')).body)
    assert.deepEqual(shown, (await api.call('GET', '/mesh/routes')).json)
  }

  for (let poll = 0; poll < 2; poll++) {
    const { Services } = JSON.parse((await browser.call('/api/mesh/stats')).body) as ClusterStats
    assert.deepEqual(Services.map(({ Name }) => Name).sort(), ['a', 'b', 'c'])
  }
})

test('a large response is compressed for a client that accepts that', async () => {
  await using api = await startManager('n1')
  await using browser = await signedIn([api])
  for (let count = 0; count < 10; count++) {
    const TaskTemplate = { ContainerSpec: { Image: 'img' } }
    await api.call('POST', '/services/create', { Name: `web${count}`, TaskTemplate })
  }

  const plain = await browser.call('/api/mesh/stats')
  const res = await browser.open('/api/mesh/stats', { headers: { 'accept-encoding': 'gzip, br' } })
  assert.equal(plain.headers['content-encoding'], undefined)
  assert.equal(res.headers['content-encoding'], 'gzip')
  assert.deepEqual(JSON.parse(gunzipSync(await buffer(res)).toString()), JSON.parse(plain.body))
})

test('routes, certificates and logs are read without a quorum', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  await using browser = await signedIn([api])
  const TaskTemplate = { ContainerSpec: { Image: 'img' } }
  const Mode = { Replicated: { Replicas: 0 } }
  await api.call('POST', '/services/create', { Name: 'web', TaskTemplate, Mode })
  api.mesh.fault = new MeshError({ code: 'raft/no-leader', unreachable: [] })
  const logs = '/services/web/logs?stdout=1'
  for (const path of ['/mesh/routes', '/mesh/edge', '/mesh/certificates', '/mesh/releases']) {
    assert.equal((await browser.call(`/api${path}`)).status, 200, path)
    assert.equal((await api.call('GET', path)).status, 503, path)
  }
  assert.deepEqual(await Array.fromAsync(browser.stream(`/api${logs}`)), [Buffer.alloc(0)])
  assert.equal((await api.call('GET', logs)).status, 503)
})

test('refuses a foreign Host or Origin, also with a session', async () => {
  await using api = await startApi()
  await using browser = await signedIn([api])
  const { origin } = new URL(browser.printed[0] ?? '')
  const statusWith = async (headers: Record<string, string>) =>
    (await browser.call('/api/mesh/whoami', { headers })).status
  assert.equal(await statusWith({ origin }), 200)
  assert.equal(await statusWith({ host: 'localhost:7', origin: 'http://localhost:7' }), 200)
  for (const host of ['example.com', 'localhost.example.com', '127.0.0.1.example.com:80']) {
    assert.equal(await statusWith({ host }), 403, host)
    assert.equal((await browser.call('/', { headers: { host } })).status, 403)
  }
  for (const other of ['http://example.com', 'http://127.0.0.1:1', 'null']) {
    assert.equal(await statusWith({ origin: other }), 403, other)
  }
})

test('passes on only the listed calls', async () => {
  await using api = await startApi()
  await api.call('POST', '/services/create', fullSpec)
  await using browser = await signedIn([api])
  for (const path of [
    'services/full/explanation',
    'mesh/routes',
    'mesh/certificates',
    'mesh/backups/gaps',
  ]) {
    assert.equal((await browser.call(`/api/${path}`)).status, 200, path)
  }
  const edge = JSON.parse((await browser.call('/api/mesh/edge')).body) as object
  assert.deepEqual(Object.keys(edge), ['Enabled', 'EntryPoints'])
  const refused = [
    ...['services', 'services/full', 'tasks', 'swarm', 'configs', 'mesh/snapshot', 'mesh/users'],
    ...['v1.50/swarm', 'mesh/routes/../snapshot', 'services/a%2Fb/logs', 'containers/json'],
  ].map((path) => `GET ${path}`)
  refused.push('DELETE services/full', 'POST services/full/update', 'POST mesh/edge')
  refused.push('GET services/full/restart')
  for (const request of refused) {
    const [method = '', path] = request.split(' ')
    const { status, body } = await browser.call(`/api/${path}`, { method })
    assert.deepEqual([status, body.includes('dashboard/not-found')], [404, true], request)
  }
})

test('lists a spec without the values that may be passwords', async () => {
  await using api = await startApi()
  const Labels = { password: 'MARKER' }
  const Healthcheck = { Test: ['CMD', 'MARKER'] }
  const ContainerSpec = { Image: 'img', Env: ['A=MARKER'], Args: ['MARKER'], Labels, Healthcheck }
  const TaskTemplate = { ContainerSpec, LogDriver: { Name: 'splunk', Options: Labels } }
  await api.call('POST', '/services/create', { Name: 'web', Labels, TaskTemplate })
  await using browser = await signedIn([api])
  const { body } = await browser.call('/api/services/web/spec')
  assert.partialDeepStrictEqual(JSON.parse(body), [
    { field: 'Env.A', value: null },
    { field: 'Image', value: 'img' },
  ])
  assert.doesNotMatch(body, /MARKER/)
})

test('lists only what a stack file sets, and no blank value', async () => {
  await using api = await startApi()
  await api.call('POST', '/secrets/create', { Name: 'dbpw', Data: btoa('MARKER') })
  const deploy = { update_config: { parallelism: 0 }, restart_policy: { max_attempts: 3 } }
  const db = { image: 'img:1', secrets: ['dbpw'], volumes: ['data:/data'], deploy }
  const stack = {
    version: '3.8',
    services: { db },
    secrets: { dbpw: { external: true } },
    volumes: { data: {} },
  }
  const file = join(dir, 'stack.yaml')
  writeFileSync(file, JSON.stringify(stack))
  const { code, err } = await meshctl(api.socketPath, [
    'stack',
    'deploy',
    '-d',
    '--resolve-image=never',
    '-c',
    file,
    'shop',
  ])
  assert.equal(code, 0, err)

  await using browser = await signedIn([api])
  const { Id } = (await api.call('GET', '/networks/shop_default')).json as { Id: string }
  assert.deepEqual(JSON.parse((await browser.call('/api/services/shop_db/spec')).body), [
    { field: 'Image', value: 'img:1' },
    { field: 'Mounts./data.Source', value: 'shop_data' },
    { field: 'Mounts./data.Type', value: 'volume' },
    { field: `Networks.${Id}`, value: 'as shop_db, db' },
    { field: 'RestartPolicy.MaxAttempts', value: '3' },
    { field: 'Secrets.dbpw', value: 'secret dbpw' },
    { field: 'UpdateConfig.Parallelism', value: '0' },
  ])
})

test('shows routing labels and rules, without credentials and values of header fields', async () => {
  await using api = await startApi()
  const middleware = 'traefik.http.middlewares'
  const shown = {
    'com.docker.compose.project': 'shop',
    'traefik.enable': 'true',
    'traefik.http.routers.a.tls.domains[0].main': 'a.test',
    'traefik.http.services.a.loadBalancer.server.port': '80',
    [`${middleware}.a.redirectregex.regex`]: '^https?://a',
  }
  const Labels = {
    ...shown,
    'traefik.http.routers.a.rule':
      'Host(`a.test`) && Header(`X-Key`, `)MARKER`) && Query("k", "\\")MARKER")',
    'traefik.http.routers.b.rule': 'Host(`a.test`) && Query(`k=MARKER`)',
    'traefik.http.routers.c.rule': 'HeaderRegexp(`X`, `(MARKER`)',
    'traefik.http.routers.d.rule': "Header(`X`, 'MARKER')",
    'traefik.http.routers.e.rule': 'Header(`X` `MARKER`)',
    'traefik.http.routers.f.rule': 'Query("k", "\\qMARKER")',
    'traefik.http.routers.g.rule': 'Query(`k={a:MARKER`)',
    'traefik.http.services.a.loadbalancer.healthcheck.headers.path': 'MARKER',
    [`${middleware}.b.basicauth.users`]: 'me:MARKER',
    [`${middleware}.c.headers.customRequestHeaders.realm`]: 'MARKER',
    [`${middleware}.d.forwardauth.address`]: 'http://me:MARKER@login/?key=MARKER',
    [`${middleware}.d.forwardauth.tls.key`]: 'MARKER',
    [`${middleware}.e.ratelimit.redis.password`]: 'MARKER',
    [`${middleware}.chain.plugin.chain.key`]: 'MARKER',
  }
  await api.call('POST', '/mesh/edge', { Enabled: true })
  await api.call('POST', '/services/create', {
    Name: 'web',
    Labels,
    TaskTemplate: { ContainerSpec: { Image: 'img' } },
  })
  await using browser = await signedIn([api])

  const fields: unknown = JSON.parse((await browser.call('/api/services/web/spec')).body)
  for (const [label, value] of Object.entries(shown)) {
    assert.partialDeepStrictEqual(fields, [{ field: `Labels.${label}`, value }])
  }
  const question = encodeURIComponent('{"URL":"https://a.test/"}')
  for (const path of [
    'services/web/spec',
    'mesh/routes',
    `mesh/routes/explain?request=${question}`,
  ]) {
    const { body } = await browser.call(`/api/${path}`)
    assert.match(body, /Header\(`X-Key`, \[hidden]\) && Query/)
    assert.doesNotMatch(body, /MARKER/)
  }
})

/** Returns a function that asks for an action on a service. */
const actionsOf =
  (browser: DashboardSession, service = 'full') =>
  async (action: string, fields: unknown = {}) => {
    const { status, body } = await browser.call(`/api/services/${service}/${action}`, {
      body: fields,
    })
    return { status, ...(JSON.parse(body) as { Plan?: ActionPlan; message?: string }) }
  }

test('scales, restarts and rolls back, and keeps the rest of the spec', async () => {
  await using api = await startApi()
  await api.call('POST', '/services/create', fullSpec)
  const { Spec } = await serviceOf(api)
  await using browser = await signedIn([api])
  const act = actionsOf(browser)

  assert.equal((await act('scale', { Replicas: 4 })).status, 200)
  const scaled = { ...Spec, Mode: { Replicated: { Replicas: 4 } } }
  assert.deepEqual((await serviceOf(api)).Spec, scaled)
  assert.equal((await act('restart')).status, 200)
  const TaskTemplate = { ...Spec.TaskTemplate, ForceUpdate: 1 }
  assert.deepEqual((await serviceOf(api)).Spec, { ...scaled, TaskTemplate })

  // Neither a restart nor the same count replaces the target, so the rollback undoes the scaling.
  await act('scale', { Replicas: 4 })
  const { Plan } = await act('rollback')
  assert.match(Plan?.Changes.join() ?? '', /^~ Replicas: 4 → \d$/)
  assert.match(Plan?.Warnings.join() ?? '', /every task is replaced/)
  assert.equal((await act('rollback', { Confirmed: Plan?.ID })).status, 200)

  const tooLong = { Replicas: 1, more: 'a'.repeat(1024) }
  for (const body of [{}, { Replicas: -1 }, { Replicas: 1.5 }, { Replicas: '1' }, null, tooLong]) {
    assert.equal((await act('scale', body)).status, 400)
  }
  await using viewer = await signedIn([api], true)
  assert.match((await viewer.call('/api/mesh/whoami')).body, /"Role":"reader"/)
  assert.equal((await actionsOf(viewer)('restart')).status, 403)
  assert.deepEqual((await serviceOf(api)).Spec, Spec)
})

test('a rollback does what its plan says, and nothing once the service has changed', async () => {
  await using api = await startApi()
  const update = (...flags: string[]) =>
    meshctl(api.socketPath, ['service', 'update', '-d', '--no-resolve-image', ...flags, 'full'])
  const TaskTemplate = { ContainerSpec: { Image: 'app:1', Env: ['KEY=old-secret'] } }
  await api.call('POST', '/services/create', { Name: 'full', TaskTemplate })
  await update('--image=app:2', '--env-add=KEY=new-secret')
  await using browser = await signedIn([api])
  const act = actionsOf(browser)

  const readSpec = async () => ((await api.call('GET', '/services/full')).json as ApiService).Spec

  const { Plan: first } = await act('rollback')
  assert.deepEqual(first?.Changes, ['~ Env.KEY', '~ Image: app:2 → app:1'])

  // A scaling during the update outlasts its rollback.
  await act('scale', { Replicas: 3 })
  const { Plan: second } = await act('rollback', { Confirmed: first?.ID })
  const before = await readSpec()
  assert.equal(before.TaskTemplate.ContainerSpec.Image, 'app:2')

  await act('rollback', { Confirmed: second?.ID })
  const changes = specChanges(before, await readSpec())
  assert.deepEqual(changes.map(describeSpecChange), second?.Changes)
  assert.deepEqual(second?.Changes, first?.Changes)
})

test('a service of a stack rolls back with the plan of `stack rollback`, and only once', async () => {
  await using stack = await startReleasedStack()
  await stack.deploy({ db: 'db:1', web: 'web:1' })
  const web = { image: 'web:2', environment: ['KEY=MARKER'] }
  await stack.deploy({ db: 'db:1', web, added: 'added:1' })
  await using browser = await signedIn([stack])
  const act = actionsOf(browser, 's_db')

  const { Plan: first } = await act('rollback')
  const printed = await stack.ok('stack rollback --dry-run s')
  assert.deepEqual([first?.Stack, first?.Changes], ['s', printed.trim().split('\n')])
  assert.doesNotMatch(JSON.stringify(first), /MARKER/)

  await stack.ok('service update -d --no-resolve-image --env-add A=1 s_db')
  const { Plan: second } = await act('rollback', { Confirmed: first?.ID })
  assert.match(second?.Risks.join() ?? '', /of s_db was changed by hand/)
  assert.equal(stack.images(), 'added:1 db:1 web:2')

  await act('rollback', { Confirmed: second?.ID })
  assert.equal(stack.images(), 'db:1 web:1')
  const again = await act('rollback', { Confirmed: second?.ID })
  assert.match(again.message ?? '', /rolled back already/)

  const { body } = await browser.call('/api/mesh/releases/s')
  assert.doesNotMatch(body, /MARKER/)
  assert.deepEqual((JSON.parse(body) as ReleaseRecord[])[1]?.Changes.map(Object.values).sort(), [
    ['s_added', 'added'],
    ['s_web', 'changed'],
  ])
})

test('the changed data of a paused release is a risk of its rollback', async () => {
  await using stack = await startReleasedStack()
  for (const web of ['web:1', 'web:2']) await stack.deploy({ web })
  pauseNewestRelease(stack.mesh, 's_web', 's_data has changed (schema)')
  await using browser = await signedIn([stack])

  const { Plan } = await actionsOf(browser, 's_web')('rollback')
  assert.deepEqual(Plan?.Risks, [
    's_web did not go back by itself, because s_data has changed (schema)',
  ])
})

test('a service whose stack has no earlier release rolls back alone', async () => {
  await using stack = await startReleasedStack()
  await stack.deploy({ web: 'web:1' })
  await stack.ok('service update -d --no-resolve-image --image web:2 s_web')
  await using browser = await signedIn([stack])

  const { Plan } = await actionsOf(browser, 's_web')('rollback')
  assert.deepEqual([Plan?.Stack, Plan?.Changes], [undefined, ['~ Image: web:2 → web:1']])
})

test("a service's rollback offers only the restore point of the version that it returns", async () => {
  await using api = await startReleasedStack()
  const { mesh, ok } = api
  mesh.useDocker()
  await ok('service create -d --no-resolve-image --name full --mount src=rows,dst=/data app:1')
  mesh.apply([
    createVolume('rows', { Name: 'rows', Home: mesh.self, Epoch: 1, Services: ['full'] }),
  ])
  await ok('service update -d --no-resolve-image --image app:2 full')
  const { id } = api.service('full')
  const begun = restorePointOf(mesh.view().catalog, id) ?? assert.fail('no restore point')
  const ready = { ...begun, Phase: 'ready', FinishedAtMs: Date.now() } as const
  mesh.apply([storeRestorePoint(mesh.view().catalog, id, ready) ?? assert.fail()])
  await using browser = await signedIn([api])
  const readOffer = async () => (await actionsOf(browser)('rollback')).Plan?.RestorePoint

  assert.match((await readOffer()) ?? '', /service rollback --data full/)
  // The update has ended once its task has run for a while.
  const [task] = tasksOfService(mesh.view().catalog, id)
  mesh.putTask(task?.id ?? '', id, { RunningAt: new Date(0).toISOString() })
  await ok('service update -d --no-resolve-image --label-add a=b full')
  assert.equal(await readOffer(), undefined)
})

test("the plan of a job's rollback says whether the job runs", async () => {
  const schedule = '--label=mesh.job.schedule=@daily'
  for (const flags of [[], [schedule]]) {
    await using api = await startApi()
    const service = (verb: string, ...words: string[]) =>
      meshctl(api.socketPath, ['service', verb, '-d', '--no-resolve-image', ...words])
    await service('create', '--name=full', '--mode=replicated-job', ...flags, 'app:1')
    await service('update', '--image=app:2', 'full')
    await using browser = await signedIn([api])
    const act = actionsOf(browser)
    const readRun = async () =>
      ((await api.call('GET', '/services/full')).json as ApiService).JobStatus?.JobIteration.Index

    const before = await readRun()
    const { Plan } = await act('rollback')
    assert.equal((await act('rollback', { Confirmed: Plan?.ID })).status, 200)
    const hasRun = (await readRun()) !== before
    assert.equal(hasRun, !flags.includes(schedule))
    assert.deepEqual(Plan?.Warnings, hasRun ? ['the earlier version of the job runs at once'] : [])
  }
})

test('a stopped service keeps its replicas, and only starts', async () => {
  await using api = await startApi()
  await api.call('POST', '/services/create', fullSpec)
  const { Spec } = await serviceOf(api)
  await meshctl(api.socketPath, ['service', 'stop', '-d', 'full'])
  await using browser = await signedIn([api])
  const act = actionsOf(browser)

  for (const action of ['scale', 'restart', 'run']) {
    assert.match((await act(action, { Replicas: 0 })).message ?? '', /it is stopped$/)
  }
  assert.equal((await act('start')).status, 200)
  assert.deepEqual((await serviceOf(api)).Spec, Spec)

  await act('scale', { Replicas: 0 })
  assert.match((await act('restart')).message ?? '', /it has no tasks$/)
})

test('a stream is never a page, has only cluster events, and ends with its request', async () => {
  const closed = Promise.withResolvers<string>()
  using daemon = await startFixedDaemon('streams', (req, res) => {
    if (req.url?.endsWith('/whoami')) return void res.end('{}')
    res.writeHead(200, { 'content-type': 'text/html' }).flushHeaders()
    res.once('close', () => closed.resolve(decodeURIComponent(req.url ?? '')))
  })
  await using browser = await signedIn([daemon])
  const res = await browser.open('/api/events?filters={"scope":["local"],"service":["a"]}')
  assert.equal(res.headers['content-type'], 'application/octet-stream')
  res.destroy()
  assert.equal(await closed.promise, '/v1.50/events?filters={"scope":["swarm"],"service":["a"]}')
})

test('a WebSocket needs a session, the own origin and a listed stream', async () => {
  await using api = await startApi()
  await using browser = await signedIn([api])
  const statusWith = (fields: Record<string, string>) =>
    browser.handshake('/api/mesh/watch', fields)
  assert.equal(await statusWith({}), 101)
  assert.equal(await statusWith({ 'sec-websocket-protocol': 'guess' }), 401)
  assert.equal(await statusWith({ origin: 'http://example.com' }), 403)
  assert.equal(await statusWith({ host: 'example.com' }), 403)
  for (const path of ['/api/services', '/api/events', '/api/mesh/snapshot']) {
    await assert.rejects(buffer(browser.stream(path)), /does not offer/)
  }
})

test('a WebSocket carries chunks of any size, and ends with either side', async () => {
  const bytes = randomBytes(1_000_000)
  const closed = Promise.withResolvers<void>()
  using daemon = await startFixedDaemon('sockets', (req, res) => {
    if (req.url?.endsWith('/whoami')) return void res.end('{}')
    const [, size] = /tail=(\d+)/.exec(req.url ?? '') ?? []
    if (size !== undefined) return void res.end(bytes.subarray(0, Number(size)))
    res.once('close', closed.resolve).flushHeaders()
  })
  await using browser = await signedIn([daemon])
  for (const size of [125, 126, bytes.length]) {
    const received = await buffer(browser.stream(`/api/tasks/a/logs?tail=${size}`))
    assert.ok(received.equals(bytes.subarray(0, size)), `${size} bytes`)
  }

  const silent = browser.stream('/api/tasks/a/logs')
  await silent.next()
  await silent.return()
  await closed.promise
})

test('moves to the next manager when one is lost or demoted', async () => {
  const lost = await startManager('lost')
  await using demoted = await startManager('demoted')
  await using last = await startManager('last')
  await using browser = await signedIn([lost, demoted, last])
  const expectManager = (name: string) =>
    waitFor(
      `${name} responds`,
      async () => {
        const stream = browser.watch()
        const event = await nextEvent(stream).catch(() => null)
        await stream.return()
        return event?.data.Nodes?.[0]?.Name === name
      },
      20_000,
    )
  await expectManager('lost')
  await lost[Symbol.asyncDispose]()
  await expectManager('demoted')
  demoted.mesh.role = 'worker'
  await expectManager('last')
})

test('`meshctl dashboard` opens the address that it prints, and ends on Ctrl-C', async () => {
  await using api = await startApi()
  const BROWSER = join(dir, 'browser')
  const opened = join(dir, 'opened')
  const script = `#!/bin/sh\nprintf %s "$1" >${opened}.new && mv ${opened}.new ${opened}\n`
  writeFileSync(BROWSER, script, { mode: 0o755 })
  const interrupt = new AbortController()
  const options = { env: { BROWSER }, interrupt: interrupt.signal }
  const running = meshctl(api.socketPath, ['dashboard'], options)
  try {
    await waitFor('the browser is started', () => existsSync(opened), 20_000)
    assert.equal(await new DashboardSession(readFileSync(opened, 'utf8')).signIn(), 200)
  } finally {
    interrupt.abort()
  }
  const { code, out } = await running
  assert.equal(code, 0)
  const [first, next] = out.match(/http:\S+/g) ?? []
  assert.equal(first, readFileSync(opened, 'utf8'))
  assert.ok(next !== undefined && next !== first)
})

test('`meshctl dashboard` explains a taken port and a worker', async () => {
  await using api = await startApi()
  await using other = createServer().listen(0, '127.0.0.1')
  await once(other, 'listening')
  const port = String((other.address() as AddressInfo).port)
  assert.match((await meshctl(api.socketPath, ['dashboard', '-p', port])).err, /port is in use/)
  api.mesh.role = 'worker'
  assert.match((await meshctl(api.socketPath, ['dashboard'])).err, /run the command on a manager/)
})
