import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { fullSpec, webSpec, type RenderedService } from '../service-spec.ts'
import { errorTextOf } from '../error-text.ts'

async function create(server: ApiServer, spec: object): Promise<string> {
  const { status, json, text } = await server.call('POST', '/v1.50/services/create', spec)
  assert.equal(status, 201, text)
  return (json as { ID: string }).ID
}

async function inspect(server: ApiServer, reference: string): Promise<RenderedService> {
  const { status, json, text } = await server.call('GET', `/v1.50/services/${reference}`)
  assert.equal(status, 200, text)
  return json as RenderedService
}

test("returns a service as it was submitted, with Swarm's defaults and its task counts", async () => {
  await using server = await startApi()
  const id = await create(server, fullSpec)
  const service = await inspect(server, 'full')
  assert.equal(service.ID, id)
  const { TaskTemplate: task } = fullSpec
  const ContainerSpec = { ...task.ContainerSpec, Isolation: 'default' }
  assert.deepEqual(service.Spec, {
    ...fullSpec,
    TaskTemplate: { ...task, ContainerSpec, Runtime: 'container' },
  })
  assert.deepEqual(service.ServiceStatus, { RunningTasks: 2, DesiredTasks: 2, CompletedTasks: 0 })
})

test('defaults to one replica', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  const service = await inspect(server, 'web')
  assert.deepEqual(service.Spec.Mode, { Replicated: { Replicas: 1 } })
})

test('finds a service by name or id prefix', async () => {
  await using server = await startApi()
  const id = await create(server, webSpec)
  assert.equal((await inspect(server, 'web')).ID, id)
  assert.equal((await inspect(server, id.slice(0, 6))).ID, id)
  assert.equal((await server.call('GET', '/services/nosuch')).status, 404)
})

test('insertDefaults fills in the effective values of unset fields', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  const { json } = await server.call('GET', '/v1.50/services/web?insertDefaults=true')
  const { Spec } = json as RenderedService
  const { UpdateConfig, TaskTemplate } = Spec as unknown as {
    UpdateConfig: { Order: string }
    TaskTemplate: { RestartPolicy: { Delay: number } }
  }
  assert.equal(UpdateConfig.Order, 'stop-first')
  assert.equal(TaskTemplate.RestartPolicy.Delay, 5_000_000_000)
})

test('accepts a spec with inserted defaults in an update', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  const { json } = await server.call('GET', '/v1.50/services/web?insertDefaults=true')
  const { Spec, Version } = json as RenderedService
  const path = `/v1.50/services/web/update?version=${Version.Index}`
  const { status, text } = await server.call('POST', path, Spec)
  assert.equal(status, 200, text)
})

test('an update changes the replicas and keeps the published port', async () => {
  await using server = await startApi()
  const [port] = webSpec.EndpointSpec.Ports
  const unnumbered = { Ports: [{ ...port, PublishedPort: 0 }] }
  await create(server, { ...webSpec, EndpointSpec: unnumbered })
  const before = await inspect(server, 'web')
  const published = before.Endpoint.Ports?.[0]?.PublishedPort ?? 0
  assert.ok(published >= 30_000 && published <= 32_767)
  const path = `/services/web/update?version=${before.Version.Index}`
  const spec = { ...before.Spec, Mode: { Replicated: { Replicas: 3 } } }
  assert.equal((await server.call('POST', path, spec)).status, 200)
  const after = await inspect(server, 'web')
  assert.deepEqual(after.ServiceStatus, { RunningTasks: 3, DesiredTasks: 3, CompletedTasks: 0 })
  assert.equal(after.Endpoint.Ports?.[0]?.PublishedPort, published)
  assert.ok(after.Version.Index > before.Version.Index)
})

test("rejects an update of an old version with Docker's out-of-sequence error", async () => {
  await using server = await startApi()
  await create(server, webSpec)
  const { status, json } = await server.call('POST', '/services/web/update?version=1', webSpec)
  assert.equal(status, 500)
  assert.match(errorTextOf(json), /update out of sequence/)
})

async function update(server: ApiServer, change: object, query = ''): Promise<RenderedService> {
  const before = await inspect(server, 'web')
  const path = `/services/web/update?version=${before.Version.Index}${query}`
  const { status, text } = await server.call('POST', path, { ...before.Spec, ...change })
  assert.equal(status, 200, text)
  return inspect(server, 'web')
}

test('an update saves the previous spec, and each rollback swaps the two', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  const first = (await inspect(server, 'web')).Spec
  const TaskTemplate = { ...first.TaskTemplate, ForceUpdate: 1 }
  const updated = await update(server, { TaskTemplate })
  assert.deepEqual(updated.PreviousSpec, first)
  assert.equal(updated.UpdateStatus, undefined, 'only the leader sets the update status')
  for (const forceUpdate of [0, 1]) {
    const { Spec, UpdateStatus } = await update(server, {}, '&rollback=previous')
    assert.equal(Spec.TaskTemplate.ForceUpdate, forceUpdate)
    const { State, Message } = UpdateStatus as { State: string; Message: string }
    assert.equal(`${State}: ${Message}`, 'rollback_started: manually requested rollback')
  }
})

test('stores an update that has rollback=none, as the docker CLI 29 sends it', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  for (const [at, query] of ['&registryAuthFrom=spec&rollback=none', '&rollback='].entries()) {
    const Labels = { release: String(at) }
    const { Spec, UpdateStatus } = await update(server, { Labels }, query)
    assert.deepEqual([Spec.Labels, UpdateStatus], [Labels, undefined])
  }
})

test('a rollback reclaims its ports, and fails while another service has them', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  await update(server, { EndpointSpec: { Mode: 'vip' } })
  await create(server, { ...webSpec, Name: 'other' })
  const { Version, Spec } = await inspect(server, 'web')
  const path = `/services/web/update?version=${Version.Index}&rollback=previous`
  const refused = await server.call('POST', path, Spec)
  assert.equal(refused.status, 409)
  assert.match(errorTextOf(refused.json), /cannot be rolled back.*8080/)
  await server.call('DELETE', '/services/other')
  const { Endpoint } = await update(server, {}, '&rollback=previous')
  assert.equal(Endpoint.Ports?.[0]?.PublishedPort, 8080)
})

test('rejects an impossible rollback, a rename, a mode change and invalid update settings', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  const { Version, Spec } = await inspect(server, 'web')
  const path = `/services/web/update?version=${Version.Index}`
  const cases = [
    {
      query: '&rollback=previous',
      change: {},
      status: 400,
      message: /does not have a previous spec/,
    },
    { query: '&rollback=all', change: {}, status: 400, message: /rollback=previous/ },
    { query: '', change: { Name: 'www' }, status: 501, message: /renaming services/ },
    { query: '', change: { Mode: { Global: {} } }, status: 501, message: /mode change/ },
    {
      query: '',
      change: { UpdateConfig: { Order: 'no' } },
      status: 400,
      message: /UpdateConfig.Order/,
    },
    {
      query: '',
      change: { RollbackConfig: { FailureAction: 'retry' } },
      status: 400,
      message: /FailureAction/,
    },
  ]
  for (const { query, change, status, message } of cases) {
    const response = await server.call('POST', path + query, { ...Spec, ...change })
    assert.equal(response.status, status, response.text)
    assert.match(errorTextOf(response.json), message)
  }
})

test('a name or port that is taken is a conflict that names its holder', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  const again = await server.call('POST', '/services/create', webSpec)
  assert.equal(again.status, 409)
  assert.match(
    errorTextOf(again.json),
    /name conflicts with an existing object: service web already exists$/,
  )
  const other = await server.call('POST', '/services/create', { ...webSpec, Name: 'other' })
  assert.equal(other.status, 400)
  assert.match(errorTextOf(other.json), /8080\/tcp is taken\. Service web/)
})

test('claims the TCP and UDP ports of one number separately', async () => {
  await using server = await startApi()
  const publish = (Name: string, Protocol: string): Promise<{ status: number; text: string }> =>
    server.call('POST', '/services/create', {
      ...webSpec,
      Name,
      EndpointSpec: { Ports: [{ Protocol, TargetPort: 53, PublishedPort: 5300 }] },
    })
  for (const protocol of ['udp', 'tcp']) {
    assert.equal((await publish(protocol, protocol)).status, 201)
    const refused = await publish('other', protocol)
    assert.notEqual(refused.status, 201)
    assert.match(refused.text, new RegExp(`5300.*${protocol}`))
  }
  const holder = server.mesh.view().catalog.holder('port/udp/5300')
  assert.equal(holder?.id, (await inspect(server, 'udp')).ID)
})

test('rejects a TCP-only label on a UDP port', async () => {
  await using server = await startApi()
  const spec = {
    ...webSpec,
    Labels: { 'mesh.ingress.5300.proxy-protocol': 'v2' },
    EndpointSpec: { Ports: [{ Protocol: 'udp', TargetPort: 53, PublishedPort: 5300 }] },
  }
  const { status, json } = await server.call('POST', '/services/create', spec)
  assert.equal(status, 501)
  assert.match(errorTextOf(json), /proxy-protocol has no effect on port 5300\/udp/)
})

test("a node's own port cannot be published", async () => {
  await using server = await startApi()
  const [port] = webSpec.EndpointSpec.Ports
  const EndpointSpec = { Ports: [{ ...port, PublishedPort: 7946 }] }
  const { status, json } = await server.call('POST', '/services/create', {
    ...webSpec,
    EndpointSpec,
  })
  assert.equal(status, 400)
  assert.match(errorTextOf(json), /7946/)
})

test('removing a service frees its name and port', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  assert.equal((await server.call('DELETE', '/services/web')).status, 200)
  assert.equal((await server.call('GET', '/services/web')).status, 404)
  await create(server, webSpec)
})

test('services are filtered by name, mode and label', async () => {
  await using server = await startApi()
  await create(server, webSpec)
  await create(server, fullSpec)
  const names = async (filters: object): Promise<string[]> => {
    const query = encodeURIComponent(JSON.stringify(filters))
    const { json } = await server.call('GET', `/services?status=true&filters=${query}`)
    return (json as RenderedService[]).map(({ Spec }) => Spec.Name)
  }
  assert.deepEqual(await names({ name: { we: true } }), ['web'])
  assert.deepEqual(await names({ name: ['web', 'full'] }), ['web', 'full'])
  assert.deepEqual(await names({ label: ['x=y'] }), ['full'])
  assert.deepEqual(await names({ label: { x: true } }), ['full'])
  assert.deepEqual(await names({ mode: ['global'] }), [])
})

test('without a leader, reads and writes get 503 with the unreachable managers', async () => {
  await using server = await startApi()
  server.mesh.fault = new MeshError({ code: 'raft/no-leader', unreachable: ['n2', 'n3'] })
  for (const [method, path] of [
    ['GET', '/services'],
    ['POST', '/services/create'],
  ] as const) {
    const { status, json } = await server.call(
      method,
      path,
      method === 'POST' ? webSpec : undefined,
    )
    assert.equal(status, 503)
    assert.match(errorTextOf(json), /n2, n3/)
  }
})

test('a manager that is demoted during a request names the remaining managers', async () => {
  await using server = await startApi()
  const { mesh } = server
  mesh.propose = async () => {
    mesh.role = 'worker'
    throw new MeshError({ code: 'raft/stopped' })
  }
  const { status, json } = await server.call('POST', '/services/create', webSpec)
  assert.equal(status, 503)
  assert.match(errorTextOf(json), /not a swarm manager.*Managers: .*127\.0\.0\.1:2377/)
})

test('a write with an unknown outcome gets a 503 that reports it', async () => {
  await using server = await startApi()
  const fault = new MeshError({ code: 'raft/outcome-unknown', request: 'r' })
  server.mesh.propose = () => Promise.reject(fault)
  const { status, json } = await server.call('POST', '/services/create', webSpec)
  assert.equal(status, 503)
  assert.match(errorTextOf(json), /not known whether/)
})

const specOf = (container: object): object => ({
  Name: 'web',
  TaskTemplate: { ContainerSpec: { Image: 'meshd/whoami', ...container } },
})

test('where host commands are denied, create and update accept only the built-in image', async () => {
  await using server = await startApi({ hostCommands: 'deny' })
  const allowed = specOf({ Env: ['A=1'], Healthcheck: { Test: ['NONE'] } })
  assert.equal((await server.call('POST', '/services/create', allowed)).status, 201)
  const { json } = await server.call('GET', '/services/web')
  const { Index } = (json as { Version: { Index: number } }).Version
  const denied = [
    { Image: 'alpine' },
    { Command: ['sh'] },
    { Args: ['sh'] },
    { Healthcheck: { Test: ['CMD-SHELL', 'true'] } },
    { Healthcheck: { Test: ['CMD', 'true'] } },
  ]
  for (const path of ['/services/create', `/services/web/update?version=${Index}`]) {
    for (const container of denied) {
      const { status, text } = await server.call('POST', path, specOf(container))
      assert.equal(status, 403, text)
      assert.match(text, /--allow-host-commands/)
    }
  }
})

test('warns of a ForceUpdate that is too large to be counted up', async () => {
  await using server = await startApi()
  const TaskTemplate = { ...webSpec.TaskTemplate, ForceUpdate: 2 ** 60 }
  const { text } = await server.call('POST', '/v1.50/services/create', { ...webSpec, TaskTemplate })
  assert.match(text, /"Warnings":.*ForceUpdate is rounded/)
})
