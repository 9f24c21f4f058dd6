import assert from 'node:assert/strict'
import { test } from 'node:test'
import { heldVersionsOf } from '#model/releases/held-specs.ts'
import { deleteUnusedVersions } from '#model/secrets/unused-versions.ts'
import { maxTransactionBytes } from '#mesh/wire/transaction.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import type { ApiData } from '#model/responses/objects.ts'
import type { ContainerSpec } from '#model/container-spec.ts'
import { dataKinds, type DataKind } from '#model/secrets/data-object.ts'
import { serviceByName } from '#model/service.ts'
import { startApi, type ApiReply, type ApiServer } from '#test/support/api-server.ts'
import { errorTextOf } from '../error-text.ts'

const bytes = (length: number, fill = 'x'): string => Buffer.alloc(length, fill).toString('base64')
const statusOf = ({ status, json }: ApiReply): string =>
  status < 400 ? String(status) : `${status} ${errorTextOf(json)}`
const clientOf = ({ socketPath: path }: ApiServer) => new MeshClient({ kind: 'unix', path })

async function create(server: ApiServer, kind: DataKind, Name: string, Data = btoa('one')) {
  const reply = await server.call('POST', `/${kind}s/create`, { Name, Data })
  assert.equal(reply.status, 201, reply.text)
  return (reply.json as { ID: string }).ID
}

const fileAt = (Name: string) => ({ Name, UID: '0', GID: '0', Mode: 0o444 })
const secretAt = (SecretID: string, SecretName: string, target = SecretName) => ({
  SecretID,
  SecretName,
  File: fileAt(target),
})
const serviceWith = (Name: string, settings: Partial<ContainerSpec>) => ({
  Name,
  TaskTemplate: { ContainerSpec: { Image: 'img', ...settings } },
})

test("enforces Swarm's size limits", async () => {
  await using server = await startApi()
  for (const [kind, max] of [
    ['secret', 511_999],
    ['config', 1_023_999],
  ] as const) {
    for (const [size, status] of [
      [0, 400],
      [1, 201],
      [max, 201],
      [max + 1, 400],
    ] as const) {
      const reply = await server.call('POST', `/${kind}s/create`, {
        Name: `n${size}`,
        Data: bytes(size),
      })
      assert.equal(reply.status, status, `${kind} ${size}`)
    }
  }
})

test('limits the data of the whole cluster', async () => {
  await using server = await startApi()
  const Data = bytes(1_023_999)
  for (let at = 0; at < 65; at++) await create(server, 'config', `c${at}`, Data)
  const reply = await server.call('POST', '/configs/create', { Name: 'last', Data })
  assert.match(statusOf(reply), /^413 .* 64 MB in total/)
})

test('names follow Swarm, and ignore case', async () => {
  await using server = await startApi()
  const post = (Name: string) => server.call('POST', '/secrets/create', { Name, Data: 'eA==' })
  for (const name of ['', '-a', 'a_', 'a.', 'a b', 'a/b', 'é', 'a'.repeat(65)]) {
    assert.equal((await post(name)).status, 400, name)
  }
  for (const name of ['a', 'A.b-c_d', 'b'.repeat(64)]) assert.equal((await post(name)).status, 201)
  assert.match(statusOf(await post('a.B-C_D')), /^409 secret a.B-C_D already exists/)
  assert.equal(
    ((await server.call('GET', '/secrets/a.b-c_D')).json as ApiData).Spec.Name,
    'A.b-c_d',
  )
  await create(server, 'config', 'a')
  using client = clientOf(server)
  assert.equal(
    (await client.call('GET /secrets', { query: { filters: { name: ['a'] } } })).length,
    2,
  )
  assert.equal(
    (await client.call('GET /secrets', { query: { filters: { names: ['A'] } } })).length,
    1,
  )
})

test('returns the data of a config, and never that of a secret', async () => {
  await using server = await startApi()
  const Data = btoa('hunter2')
  for (const kind of dataKinds) {
    const id = await create(server, kind, 'pw', Data)
    for (const path of [`/${kind}s`, `/${kind}s/pw`, `/${kind}s/${id.slice(0, 5)}`]) {
      assert.equal((await server.call('GET', path)).text.includes(Data), kind === 'config', path)
    }
  }
  for (const body of ['{"Data": hunter2}', { Name: 'a', Data: 'hunter2!' }]) {
    const { status, text } = await server.call('POST', '/secrets/create', body)
    assert.equal(status, 400)
    assert.doesNotMatch(text, /hunter2/)
  }
  const withDriver = await server.call('POST', '/secrets/create', {
    Name: 'a',
    Driver: { Name: 'x' },
  })
  assert.match(statusOf(withDriver), /^501 Driver/)
})

test('an update changes only labels, and no service', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  const id = await create(server, 'secret', 'pw')
  await client.call('POST /services/create', {
    body: serviceWith('web', { Secrets: [secretAt(id, 'pw')] }),
  })
  const before = await client.call('GET /services/{}', 'web')
  const update = async (spec: object, version?: number): Promise<string> => {
    const index = version ?? (await client.call('GET /secrets/{}', 'pw')).Version.Index
    return statusOf(await server.call('POST', `/secrets/${id}/update?version=${index}`, spec))
  }
  assert.equal(await update({ Name: 'pw', Data: btoa('one') }), '200')
  assert.equal(await update({ Name: 'pw', Labels: { a: 'b' } }), '200')
  assert.match(await update({ Name: 'pw', Data: btoa('two') }), /^400 only updates to Labels/)
  assert.match(await update({ Name: 'other' }), /^400 only updates to Labels/)
  assert.match(await update({ Name: 'pw' }, 1), /out of sequence/)
  assert.equal(
    (await client.call('GET /secrets', { query: { filters: { label: ['a=b'] } } })).length,
    1,
  )
  assert.deepEqual(await client.call('GET /services/{}', 'web'), before)
})

test('an update with earlier data is refused, unless the services rolled back to it', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  const id = await create(server, 'config', 'c')
  const Configs = [{ ConfigID: id, ConfigName: 'c', File: fileAt('/c') }]
  for (const name of ['a', 'b']) {
    await client.call('POST /services/create', { body: serviceWith(name, { Configs }) })
  }
  await client.call('POST /mesh/configs/put', { body: { Spec: { Name: 'c', Data: btoa('two') } } })
  const update = async (text: string): Promise<string> => {
    const { ID, Version } = await client.call('GET /configs/{}', 'c')
    const path = `/configs/${ID}/update?version=${Version.Index}`
    return statusOf(await server.call('POST', path, { Name: 'c', Data: btoa(text) }))
  }
  for (const name of ['a', 'b']) {
    assert.match(await update('one'), /^400 only updates to Labels.*meshctl config rotate c/s)
    const { Version } = await client.call('GET /services/{}', name)
    const rollback = `/services/${name}/update?rollback=previous&version=${Version.Index}`
    assert.equal(statusOf(await server.call('POST', rollback, {})), '200')
  }
  assert.match(await update('three'), /^400 only updates to Labels/)
  assert.equal(await update('one'), '200')
  const { Spec, Mesh } = await client.call('GET /configs/{}', 'c')
  assert.deepEqual([Spec.Data, Mesh?.Revision], [btoa('one'), 3])
})

test('validates references', async () => {
  await using server = await startApi()
  const a = await create(server, 'secret', 'a')
  const b = await create(server, 'secret', 'b')
  const config = {
    ConfigID: await create(server, 'config', 'c'),
    ConfigName: 'c',
    File: fileAt('/x'),
  }
  const cases: readonly (readonly [Partial<ContainerSpec>, RegExp])[] = [
    [{ Secrets: [secretAt('', 'a')] }, /^400 .*SecretID/],
    [{ Secrets: [secretAt(a, '', 'x')] }, /^400 .*SecretName/],
    [{ Secrets: [secretAt(a, 'b')] }, /^400 secret not found: b/],
    [{ Secrets: [secretAt(config.ConfigID, 'c')] }, /^400 secret not found: c/],
    [{ Secrets: [secretAt(a, 'a', '/')] }, /^400 .*over \//],
    [
      { Secrets: [secretAt(a, 'a'), secretAt(b, 'b', '/run/secrets/a')] },
      /^400 .*conflicting target/,
    ],
    [{ Configs: [config, config] }, /^400 .*conflicting target/],
    [{ Secrets: [secretAt(a, 'a', '/x'), secretAt(a, 'a')], Configs: [config] }, /^201/],
    [{ Secrets: [{ ...secretAt(a, 'a'), File: { Name: 'a', UID: 'www' } }] }, /^201/],
  ]
  for (const [at, [settings, expected]] of cases.entries()) {
    const reply = await server.call('POST', '/services/create', serviceWith(`s${at}`, settings))
    assert.match(statusOf(reply), expected)
  }
})

test('refuses to remove a secret in use, and to roll back to a removed one', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  const Secrets = [secretAt(await create(server, 'secret', 'pw'), 'pw')]
  for (const name of ['a', 'b']) {
    await client.call('POST /services/create', { body: serviceWith(name, { Secrets }) })
  }
  const refused = await server.call('DELETE', '/secrets/pw')
  assert.match(
    statusOf(refused),
    /^400 secret 'pw' is in use by the following services: (a, b|b, a)/,
  )
  await client.call('DELETE /services/{}', 'a')
  const { ID, Version } = await client.call('GET /services/{}', 'b')
  await client.updateService(ID, Version.Index, { spec: serviceWith('b', {}) })
  assert.equal((await server.call('DELETE', '/secrets/pw')).status, 204)
  const updated = await client.call('GET /services/{}', 'b')
  const rollback = `/services/b/update?rollback=previous&version=${updated.Version.Index}`
  assert.match(
    statusOf(await server.call('POST', rollback, {})),
    /^409 .*secret pw, which was removed/,
  )
})

test('a removal and a service that needs the secret never both succeed', async () => {
  for (const first of ['removal', 'service']) {
    await using server = await startApi()
    const spec = serviceWith('web', {
      Secrets: [secretAt(await create(server, 'secret', 'pw'), 'pw')],
    })
    const remove = () => server.call('DELETE', '/secrets/pw')
    const use = () => server.call('POST', '/services/create', spec)
    const [overtaking, overtaken] = first === 'removal' ? [remove, use] : [use, remove]
    const propose = server.mesh.propose.bind(server.mesh)
    server.mesh.propose = async (changes, options) => {
      server.mesh.propose = propose
      assert.ok((await overtaking()).status < 300)
      return propose(changes, options)
    }
    assert.ok((await overtaken()).status >= 400, first)
  }
})

test('a service is not stored with a version that was collected in the meantime', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  const Secrets = [secretAt(await create(server, 'secret', 'pw'), 'pw')]
  await client.call('POST /mesh/secrets/put', { body: { Spec: { Name: 'pw', Data: btoa('two') } } })
  const propose = server.mesh.propose.bind(server.mesh)
  server.mesh.propose = async (changes, options) => {
    server.mesh.propose = propose
    const unused = deleteUnusedVersions(server.mesh.view().catalog, Date.now(), heldVersionsOf)
    await propose(unused, { request: 'collection' })
    return propose(changes, options)
  }
  const reply = await server.call('POST', '/services/create', serviceWith('web', { Secrets }))
  assert.match(statusOf(reply), /^400 secret not found: pw/)
})

test('a rotation adds a version under the same name, and updates its users', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  const first = await create(server, 'secret', 'pw')
  const Secrets = [secretAt(first, 'pw')]
  for (const name of ['late', 'web']) {
    await client.call('POST /services/create', { body: serviceWith(name, { Secrets }) })
  }
  const idIn = async (name: string) =>
    (await client.call('GET /services/{}', name)).Spec.TaskTemplate.ContainerSpec.Secrets?.[0]
      ?.SecretID
  const spec = { Name: 'PW', Data: btoa('two') }
  const expected = {
    Name: 'pw',
    Revision: 2,
    Outcome: 'rotated',
    Services: ['late', 'web'],
    Errors: [],
  }
  const { index } = server.mesh.view().catalog
  const planned = await client.call('POST /mesh/secrets/put', {
    body: { Spec: spec, DryRun: true },
  })
  assert.deepEqual({ ...planned, Services: planned.Services.toSorted() }, { ...expected, ID: '' })
  assert.equal(server.mesh.view().catalog.index, index)

  const { ID, ...result } = await client.call('POST /mesh/secrets/put', {
    body: { Spec: spec },
  })
  assert.deepEqual({ ...result, Services: result.Services.toSorted() }, expected)
  assert.deepEqual([await idIn('web'), await idIn('late')], [ID, ID])
  assert.deepEqual(
    (await client.call('GET /secrets')).map((one) => one.ID),
    [ID],
  )
  assert.equal((await client.call('GET /secrets/{}', first)).Mesh?.Revision, 1)
  await assert.rejects(client.call('DELETE /secrets/{}', first), /earlier version/)

  // A repetition updates the services that an interrupted request has left.
  const { id, body } = serviceByName(server.mesh.view().catalog, 'late') ?? assert.fail()
  server.mesh.putService(id, body.PreviousSpec ?? assert.fail())
  const repeated = await client.call('POST /mesh/secrets/put', { body: { Spec: spec } })
  assert.deepEqual([repeated.Outcome, repeated.Services], ['unchanged', ['late']])
  assert.equal(
    (
      await client.call('POST /mesh/secrets/put', {
        body: { Spec: { ...spec, Labels: { a: '' } } },
      })
    ).Outcome,
    'relabelled',
  )
  for (const name of ['web', 'late']) await client.call('DELETE /services/{}', name)
  await client.call('DELETE /secrets/{}', 'pw')
  assert.deepEqual(server.mesh.view().catalog.list('secret'), [])
  assert.equal(
    (await client.call('POST /mesh/secrets/put', { body: { Spec: spec } })).Outcome,
    'created',
  )
})

test('a rotation updates a job without running it, and marks it until its next run', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  const Secrets = [secretAt(await create(server, 'secret', 'pw'), 'pw')]
  await client.call('POST /services/create', {
    body: {
      ...serviceWith('migrate', { Secrets }),
      Mode: { ReplicatedJob: {} },
    },
  })
  const before = await client.call('GET /services/{}', 'migrate')
  const { ID } = await client.call('POST /mesh/secrets/put', {
    body: { Spec: { Name: 'pw', Data: btoa('two') } },
  })
  const { Spec, JobStatus, Version } = await client.call('GET /services/{}', 'migrate')
  assert.equal(Spec.TaskTemplate.ContainerSpec.Secrets?.[0]?.SecretID, ID)
  assert.deepEqual(JobStatus?.JobIteration, before.JobStatus?.JobIteration ?? assert.fail())
  assert.equal(JobStatus?.IsOutdated, true)
  await client.updateService(before.ID, Version.Index, { spec: Spec })
  const rerun = (await client.call('GET /services/{}', 'migrate')).JobStatus
  assert.deepEqual([rerun?.JobIteration.Index, rerun?.IsOutdated], [1, undefined])
  assert.doesNotMatch(JSON.stringify(rerun?.EarlierRuns), /IsOutdated/)
})

test('the largest config rotates within the size of a Raft entry', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  const propose = server.mesh.propose.bind(server.mesh)
  server.mesh.propose = (changes, options) => {
    assert.ok(JSON.stringify(changes).length < maxTransactionBytes)
    return propose(changes, options)
  }
  const Labels = { padding: 'x'.repeat(250_000) }
  for (const fill of 'ab') {
    await client.call('POST /mesh/configs/put', {
      body: { Spec: { Name: 'c', Labels, Data: bytes(1_023_999, fill) } },
    })
  }
  assert.equal((await client.call('GET /configs/{}', 'c')).Spec.Data, bytes(1_023_999, 'b'))
})

test('a restore brings back removed and earlier versions', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  await create(server, 'config', 'rotated')
  await create(server, 'config', 'removed')
  const file = await client.saveSnapshot()
  await client.call('POST /mesh/configs/put', {
    body: { Spec: { Name: 'rotated', Data: btoa('two') } },
  })
  await client.call('DELETE /configs/{}', 'removed')
  await create(server, 'config', 'removed', btoa('another'))
  const { Created, Removed } = await client.call('POST /mesh/snapshot', { body: file })
  assert.deepEqual([Created, Removed], [['config removed'], ['config removed', 'config rotated']])
  for (const name of ['rotated', 'removed']) {
    assert.equal((await client.call('GET /configs/{}', name)).Spec.Data, btoa('one'))
  }
})

test('emits events with the name and version only', async () => {
  await using server = await startApi()
  using client = clientOf(server)
  await create(server, 'secret', 'pw')
  await client.call('POST /mesh/secrets/put', {
    body: { Spec: { Name: 'pw', Data: btoa('one'), Labels: { a: 'b' } } },
  })
  await client.call('POST /mesh/secrets/put', { body: { Spec: { Name: 'pw', Data: btoa('two') } } })
  await client.call('DELETE /secrets/{}', 'pw')
  const seen: string[] = []
  for await (const { Action, Actor } of client.events({
    since: '1',
    filters: { secret: ['pw'] },
  })) {
    if (seen.push(`${Action} ${Object.values(Actor.Attributes).join(' ')}`) === 5) break
  }
  assert.deepEqual(seen, [
    'create pw 1',
    'update pw 1',
    'create pw 2',
    'remove pw 2',
    'remove pw 1',
  ])
})

test('a rotation that another has overtaken becomes the next version', async () => {
  await using server = await startApi()
  await create(server, 'secret', 'key')
  const put = (text: string) =>
    server.call('POST', '/mesh/secrets/put', { Spec: { Name: 'key', Data: btoa(text) } })
  const propose = server.mesh.propose.bind(server.mesh)
  server.mesh.propose = async (...proposal) => {
    server.mesh.propose = propose
    await put('two')
    return propose(...proposal)
  }
  assert.partialDeepStrictEqual((await put('three')).json, { Outcome: 'rotated', Revision: 3 })
})
