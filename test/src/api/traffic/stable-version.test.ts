// What the API protects, says and shows while a canary runs beside its stable version.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planRestore } from '#api/cluster/restore-plan.ts'
import type { Catalog } from '#mesh/catalog/catalog.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { ApiTrafficStatus } from '#model/responses/traffic.ts'
import { callApi, startApi, type ApiServer } from '#test/support/api-server.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

/** Runs the leader and the agents on the catalog of an API. */
class ApiCluster extends FakeCluster {
  readonly #api: ApiServer

  constructor(api: ApiServer) {
    super()
    this.#api = api
    // This leaves out the fake's own leader, which knows no updates.
    api.mesh.propose = (changes) => Promise.resolve(api.mesh.apply(changes))
    this.read()
    this.addNode('worker')
  }

  read(): void {
    // The mesh stamps each write with the system's time, and a leader's clock is never behind its writes.
    this.nowMs = Math.max(this.nowMs, Date.now())
    this.catalog = this.#api.mesh.view().catalog as Catalog
  }

  override apply(changes: readonly Change[]): void {
    assert.equal(this.#api.mesh.apply(changes).kind, 'applied')
    this.read()
  }

  /** Returns the text of the response, after the cluster has acted on it. */
  async call(method: string, path: string, body?: unknown): Promise<string> {
    const { text } = await this.#api.call(method, path, body)
    this.read()
    this.converge()
    return text
  }

  async create(kind: 'secret' | 'config', Name: string): Promise<string> {
    const text = await this.call('POST', `/${kind}s/create`, { Name, Data: btoa(Name) })
    return (JSON.parse(text) as { ID: string }).ID
  }

  update(spec: object, query = ''): Promise<string> {
    return this.call(
      'POST',
      `/services/web/update?version=${this.service('web').version}${query}`,
      spec,
    )
  }
}

const specOf = (container: object, more: Partial<ServiceSpec> = {}): ServiceSpec => ({
  Name: 'web',
  Labels: { 'mesh.canary': '0%' },
  TaskTemplate: { ContainerSpec: { Image: 'shop:1', ...container } },
  EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] },
  ...more,
})

const dynamic = (TargetPort: number) => ({ EndpointSpec: { Ports: [{ TargetPort }] } })

const withSecret = (SecretID: string) => ({
  Secrets: [{ SecretID, SecretName: 'key', File: { Name: 'key' } }],
})

test('the secret, the config and the port of the stable version are in use until the update ends', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  const ConfigID = await cluster.create('config', 'page')
  const Configs = [{ ConfigID, ConfigName: 'page', File: { Name: 'page' } }]
  const stable = specOf({ Configs, ...withSecret(await cluster.create('secret', 'key')) })
  await cluster.call('POST', '/services/create', stable)
  const warnings = await cluster.update(specOf({ Image: 'shop:2' }, { EndpointSpec: {} }))
  assert.match(warnings, /waits for the promotion .*: the closing of port 8080\/tcp/)
  const attempts = async (): Promise<string[]> => [
    await cluster.call('DELETE', '/configs/page'),
    await cluster.call('DELETE', '/secrets/key'),
    await cluster.call('POST', '/services/create', { ...specOf({}), Name: 'other' }),
  ]
  for (const text of await attempts()) assert.match(text, /in use by|already/)
  await cluster.call('POST', '/services/web/promote')
  for (const text of await attempts()) assert.match(text, /in use by|already/)
  cluster.advance(10_000)
  cluster.converge()
  assert.equal(cluster.service('web').updateStatus?.State, 'completed')
  for (const text of await attempts()) assert.doesNotMatch(text, /in use by|already/)
})

test('a dynamic port of the stable version keeps its number through a rollback', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call('POST', '/services/create', specOf({}, dynamic(80)))
  const { ports } = cluster.service('web')
  const warnings = await cluster.update(specOf({ Image: 'shop:2' }, dynamic(81)))
  assert.match(warnings, /the canary gets none of the traffic of port 3\d+\/tcp/)
  assert.deepEqual(cluster.service('web').stable?.ports, ports)
  await cluster.update({}, '&rollback=previous')
  assert.deepEqual(cluster.service('web').ports, ports)
})

test('a rotation says that the stable tasks keep the old secret', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call(
    'POST',
    '/services/create',
    specOf(withSecret(await cluster.create('secret', 'key'))),
  )
  for (const content of ['second', 'third']) {
    const Spec = { Name: 'key', Data: btoa(content) }
    const text = await cluster.call('POST', '/mesh/secrets/put', { Spec })
    assert.equal(
      text.match(/stable tasks of web keep the old content of the secret key/g)?.length,
      1,
    )
  }
})

test('renewed registry credentials reach the stable version', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call('POST', '/services/create', specOf({}))
  await cluster.update(specOf({ Image: 'shop:2' }))
  const auth = Buffer.from('{"username":"a","password":"b"}').toString('base64url')
  const path = '/services/web/registry-auth'
  await callApi(api.socketPath, { method: 'POST', path, headers: { 'x-registry-auth': auth } })
  cluster.read()
  assert.equal(cluster.service('web').stable?.template.registryAuth, auth)
})

test('the changes of a canary are named, without the values that may be secret', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call('POST', '/services/create', specOf({ Env: ['TOKEN=hunter1'] }))
  const Labels = { 'mesh.canary': '0%', 'mesh.backup.dump': 'dump -phunter2', note: 'hunter3' }
  const next = specOf({ Image: 'shop:2', Env: ['TOKEN=hunter4'], Args: ['hunter5'] }, { Labels })
  assert.doesNotMatch(await cluster.update(next), /hunter/)
  const status = JSON.parse(await cluster.call('GET', '/services/web/traffic')) as ApiTrafficStatus
  assert.deepEqual(status.Changes, [
    '+ Args',
    '~ Env.TOKEN',
    '~ Image: shop:1 → shop:2',
    '+ Labels.mesh.backup.dump',
    '+ Labels.note',
  ])
  assert.equal(status.Deferred, 'the change of the label mesh.backup.dump')
  assert.equal(
    cluster.running.filter(({ body }) => body.Canary === status.Canary?.Version).length,
    1,
  )
})

test('service ps marks the new and the old tasks, and lists the changes', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call('POST', '/services/create', specOf({}))
  await cluster.update(specOf({ Image: 'shop:2' }))
  const { out, err } = await meshctl(api.socketPath, ['service', 'ps', 'web'])
  assert.match(out, /web\.1 \(new\) +shop:2 /)
  assert.match(out, /web\.1 \(old\) +shop:1 /)
  assert.match(err, /Changes of the new version:\n ~ Image: shop:1 → shop:2\n/)
})

test('an added secret or network is one change', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call('POST', '/networks/create', { Name: 'back', Driver: 'overlay' })
  await cluster.call('POST', '/services/create', specOf({}))
  const { TaskTemplate } = specOf(withSecret(await cluster.create('secret', 'key')))
  const Networks = [{ Target: 'back' }]
  await cluster.update(specOf({}, { TaskTemplate: { ...TaskTemplate, Networks } }))
  const status = JSON.parse(await cluster.call('GET', '/services/web/traffic')) as ApiTrafficStatus
  assert.deepEqual(status.Changes, ['+ Networks.back', '+ Secrets.key'])
})

test('neither the removal of the label nor a second rollback releases a canary', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call('POST', '/services/create', specOf({}))
  assert.doesNotMatch(await cluster.update(specOf({ Image: 'shop:2' })), /has no canary/)
  const unlabelled = specOf({ Image: 'shop:2' }, { Labels: {} })
  assert.match(await cluster.update(unlabelled), /cannot be removed while a canary/)
  assert.doesNotMatch(await cluster.update({}, '&rollback=previous'), /has no canary/)
  assert.match(await cluster.call('GET', '/services/web/traffic'), /cancelled by a rollback/)
  assert.match(await cluster.update({}, '&rollback=previous'), /does not have a previous spec/)
})

test('a deploy says that it has no canary', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  const Mode = { Replicated: { Replicas: 0 } }
  await cluster.call('POST', '/services/create', specOf({}, { Mode }))
  assert.match(await cluster.update(specOf({ Image: 'shop:2' }, { Mode })), /has no canary/)
})

test('service promote returns once a step without a time has begun', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  const Labels = { 'mesh.canary': '0%,50%' }
  await cluster.call('POST', '/services/create', specOf({}, { Labels }))
  await cluster.update(specOf({ Image: 'shop:2' }, { Labels }))
  api.mesh.propose = (changes) => {
    const result = api.mesh.apply(changes)
    cluster.read()
    cluster.converge()
    return Promise.resolve(result)
  }
  const { out } = await meshctl(api.socketPath, ['service', 'promote', 'web'])
  assert.match(out, /canary step 2 of 2: 50% of the traffic until/)
  assert.doesNotMatch(out, /converged/)
  const { err } = await meshctl(api.socketPath, ['service', 'restart', '--timeout', '5s', 'web'])
  assert.match(err, /within 5 s: its canary goes on in the background/)
})

test("a stack deploy that times out names its canary's step", async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  api.mesh.isLeading = false
  api.mesh.propose = (changes) => {
    const result = api.mesh.apply(changes)
    cluster.read()
    cluster.converge()
    return Promise.resolve(result)
  }
  const deploy = (image: string, flag: string) => {
    const web = { image, ports: ['8080:80'], deploy: { labels: { 'mesh.canary': '10%' } } }
    const input = JSON.stringify({ services: { web } })
    return meshctl(api.socketPath, ['stack', 'deploy', flag, '-c', '-', 's'], { input })
  }
  await deploy('shop:1', '--detach')
  assert.match((await deploy('shop:2', '--timeout=5s')).err, /why: canary .*10% of the traffic/)
})

test('a deploy names the virtual IP beside an HTTP route', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call('POST', '/networks/create', { Name: 'back', Driver: 'overlay' })
  const Labels = { 'mesh.canary': 'auto', 'mesh.route': 'a.test:80' }
  const TaskTemplate = { ContainerSpec: { Image: 'shop:1' }, Networks: [{ Target: 'back' }] }
  const spec = specOf({}, { Labels, TaskTemplate, EndpointSpec: {} })
  const text = await cluster.call('POST', '/services/create', spec)
  assert.match(text, /not judged: traffic through its virtual IP/)
})

test('a snapshot of a canary restores the stable version', async () => {
  await using api = await startApi()
  const cluster = new ApiCluster(api)
  await cluster.call('POST', '/services/create', specOf({}))
  await cluster.update(specOf({ Image: 'shop:2' }))
  const objects = cluster.catalog.list('service')
  await cluster.call('DELETE', '/services/web')
  const snapshot = { clusterId: 'c', objects } as unknown as Parameters<typeof planRestore>[1]
  for (const batch of planRestore(cluster.catalog, snapshot, { clusterId: 'c', nowMs: 0 })
    .batches) {
    cluster.apply(batch)
  }
  cluster.converge()
  assert.deepEqual(
    cluster.running.map(({ spec }) => spec.image),
    ['shop:1'],
  )
})
