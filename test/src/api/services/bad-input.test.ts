import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { test } from 'node:test'
import type { ApiData, WriteResult } from '#model/responses/objects.ts'
import { startApi } from '#test/support/api-server.ts'
import { webSpec } from '../service-spec.ts'
import { errorTextOf } from '../error-text.ts'

interface Case {
  readonly name: string
  readonly spec: unknown
  readonly status: number
  readonly message: RegExp
}

const task = webSpec.TaskTemplate
const container = task.ContainerSpec
const withContainer = (fields: object): object => ({
  ...webSpec,
  TaskTemplate: { ...task, ContainerSpec: { ...container, ...fields } },
})
const withPort = (fields: object): object => ({
  ...webSpec,
  EndpointSpec: { Ports: [{ TargetPort: 80, ...fields }] },
})

const million = (entry: (index: number) => string): string =>
  Array.from({ length: 1e6 }, (_, index) => entry(index)).join()

const cases: readonly Case[] = [
  { name: 'malformed JSON', spec: '{"Name": ', status: 400, message: /not JSON/ },
  { name: 'no body', spec: '', status: 400, message: /no body/ },
  { name: 'a list', spec: [], status: 400, message: /expected object/ },
  {
    name: 'JSON nested too deep',
    spec: `${'['.repeat(9e4)}${']'.repeat(9e4)}`,
    status: 400,
    message: /nested/,
  },
  {
    name: 'a million labels',
    spec: `{"Labels":{${million((index) => `"${index.toString(36)}":""`)}}}`,
    status: 400,
    message: /has 1000001 entries, the limit is 30000\. Labels alone has 1000000/,
  },
  {
    name: 'a million variables',
    spec: `{"TaskTemplate":{"ContainerSpec":{"Env":[${million(() => '"A=b"')}]}}}`,
    status: 400,
    message: /Env alone has 1000000/,
  },
  {
    name: 'a million ports',
    spec: `{"EndpointSpec":{"Ports":[${million(() => '{}')}]}}`,
    status: 400,
    message: /Ports alone has 1000000/,
  },
  {
    name: 'a name of the wrong type',
    spec: { ...webSpec, Name: 7 },
    status: 400,
    message: /Name: expected string/,
  },
  { name: 'an illegal name', spec: { ...webSpec, Name: '-a' }, status: 400, message: /name "-a"/ },
  {
    name: 'a name that is too long',
    spec: { ...webSpec, Name: 'a'.repeat(64) },
    status: 400,
    message: /63/,
  },
  { name: 'no image', spec: withContainer({ Image: '' }), status: 400, message: /Image: an image/ },
  {
    name: 'an environment without names',
    spec: withContainer({ Env: ['=x'] }),
    status: 400,
    message: /Env\.0: must be NAME=value/,
  },
  {
    name: 'an argument that is not a string',
    spec: withContainer({ Args: [1] }),
    status: 400,
    message: /TaskTemplate\.ContainerSpec\.Args\.0/,
  },
  {
    name: 'replicas below zero',
    spec: { ...webSpec, Mode: { Replicated: { Replicas: -1 } } },
    status: 400,
    message: /Mode\.Replicated\.Replicas/,
  },
  {
    name: 'two modes',
    spec: { ...webSpec, Mode: { Replicated: {}, Global: {} } },
    status: 400,
    message: /more than one mode/,
  },
  {
    name: 'a port out of range',
    spec: withPort({ PublishedPort: 70_000 }),
    status: 400,
    message: /Ports\.0\.PublishedPort/,
  },
  {
    name: 'too little memory',
    spec: { ...webSpec, TaskTemplate: { ...task, Resources: { Limits: { MemoryBytes: 1 } } } },
    status: 400,
    message: /at least 4 MiB/,
  },
  {
    name: 'a malformed constraint',
    spec: { ...webSpec, TaskTemplate: { ...task, Placement: { Constraints: ['node.role'] } } },
    status: 400,
    message: /constraint "node\.role" must be/,
  },
  {
    name: 'an unsupported mount type',
    spec: withContainer({ Mounts: [{ Type: 'cluster', Source: 'a', Target: '/b' }] }),
    status: 501,
    message: /TaskTemplate\.ContainerSpec\.Mounts\.0\.Type is not supported yet/,
  },
  {
    name: 'a job with an update config',
    spec: { ...webSpec, Mode: { ReplicatedJob: {} }, UpdateConfig: {} },
    status: 400,
    message: /jobs may not have an update config/,
  },
  { name: 'SCTP', spec: withPort({ Protocol: 'sctp' }), status: 501, message: /Protocol/ },
  {
    name: 'an unknown update order',
    spec: { ...webSpec, UpdateConfig: { Order: 'sideways' } },
    status: 400,
    message: /UpdateConfig\.Order/,
  },
  {
    name: 'a misspelt label',
    spec: { ...webSpec, Labels: { 'mesh.ingress.8080.balanc': 'least' } },
    status: 501,
    message: /did you mean mesh\.ingress\.8080\.balance/,
  },
  {
    name: 'a label that does nothing without another one',
    spec: { ...webSpec, Labels: { 'mesh.ingress.8080.max-body-size': '1m' } },
    status: 501,
    message: /no effect without mesh\.ingress\.8080\.protocol=http/,
  },
  {
    name: 'a label for a port that is not published',
    spec: { ...webSpec, Labels: { 'mesh.ingress.81.balance': 'least' } },
    status: 501,
    message: /mesh\.ingress\.81.*8080/,
  },
  {
    name: 'a spec that is too large for the catalog',
    spec: {
      ...webSpec,
      Labels: Object.fromEntries(
        Array.from({ length: 20 }, (_, index) => [`l${index}`, 'x'.repeat(60_000)]),
      ),
    },
    status: 413,
    message: /limit is 512 KB/,
  },
]

test('rejects an invalid spec with a clear message, and writes nothing', async (t) => {
  await using server = await startApi()
  for (const { name, spec, status, message } of cases) {
    await t.test(name, async () => {
      const response = await server.call('POST', '/v1.50/services/create', spec)
      assert.equal(response.status, status, response.text)
      assert.match(errorTextOf(response.json), message)
      assert.equal(server.mesh.view().catalog.list('service').length, 0)
    })
  }
})

test('matches keys in any case and treats null as absent, as Go does', async () => {
  await using server = await startApi()
  const spec = {
    name: 'web',
    labels: null,
    tasktemplate: { CONTAINERSPEC: { image: 'img', Env: null, labels: { KeepCase: 'X' } } },
    mode: { replicated: { replicas: 2 } },
  }
  const response = await server.call('POST', '/services/create', spec)
  assert.equal(response.status, 201, response.text)
  const { json } = await server.call('GET', '/services/web')
  const { Spec } = json as { Spec: unknown }
  assert.deepEqual(Spec, {
    Name: 'web',
    Labels: {},
    TaskTemplate: {
      ContainerSpec: { Image: 'img', Labels: { KeepCase: 'X' }, Isolation: 'default' },
      ForceUpdate: 0,
      Runtime: 'container',
    },
    Mode: { Replicated: { Replicas: 2 } },
  })
})

test('drops unknown fields of every kind of object, and names them', async () => {
  await using server = await startApi()
  const post = async (path: string, body: object): Promise<string> => {
    const { status, text } = await server.call('POST', path, { ...body, extra: 0 })
    assert.ok(status < 300, text)
    return text
  }
  const warning = /the unknown field extra is ignored/
  assert.match(await post('/networks/create', { Name: 'a', Driver: 'overlay' }), warning)
  for (const kind of ['secrets', 'configs']) {
    assert.match(await post(`/${kind}/create`, { Name: 'a', Data: 'YQ==' }), warning)
  }
  assert.match(await post('/services/create', webSpec), warning)
  for (const path of ['/secrets/a', '/configs/a', '/services/web', '/nodes/self', '/swarm']) {
    const { Spec, Version } = (await server.call('GET', path)).json as ApiData
    assert.match(await post(`${path}/update?version=${Version.Index}`, Spec), warning)
    assert.doesNotMatch((await server.call('GET', path)).text, /extra/)
  }
})

test('bounds the warnings of one request', async () => {
  await using server = await startApi()
  const extra = Object.fromEntries(Array.from({ length: 1000 }, (_, at) => [`x${at}`, at]))
  const { json } = await server.call('POST', '/services/create', { ...webSpec, ...extra })
  assert.equal((json as WriteResult).Warnings?.[20], '980 more fields are ignored')
})

test('rejects the key __proto__', async () => {
  await using server = await startApi()
  const spec = JSON.stringify({ ...webSpec, Labels: { x: 'y' } }).replace('"x"', '"__proto__"')
  const response = await server.call('POST', '/services/create', spec)
  assert.equal(response.status, 400)
  assert.match(response.text, /__proto__/)
})

test('rejects a body over the limit with 413, and keeps serving', async () => {
  await using server = await startApi()
  const response = await server.call('POST', '/services/create', Buffer.alloc(11 * 1024 * 1024, 32))
  assert.equal(response.status, 413)
  assert.match(response.text, /larger than 10 MB/)
  assert.equal((await server.call('GET', '/_ping')).text, 'OK')
})

test('rejects a chunked body over the limit', async () => {
  await using server = await startApi()
  const text = await new Promise<string>((resolve, reject) => {
    const socket = connect(server.socketPath)
    let response = ''
    socket.on('data', (chunk: Buffer) => (response += chunk.toString()))
    socket.on('error', reject)
    socket.on('close', () => resolve(response))
    socket.write('POST /services/create HTTP/1.1\r\nHost: x\r\nConnection: close\r\n')
    socket.write('Transfer-Encoding: chunked\r\n\r\n')
    const chunk = Buffer.alloc(1024 * 1024, 32)
    for (let count = 0; count < 11; count++) {
      socket.write(`${chunk.length.toString(16)}\r\n`)
      socket.write(chunk)
      socket.write('\r\n')
    }
    socket.write('0\r\n\r\n')
  })
  assert.match(text, /^HTTP\/1\.1 413 /)
})

test('responds with a JSON error to an unknown path, method, version or filter', async () => {
  await using server = await startApi()
  const table: readonly (readonly [string, string, number, RegExp])[] = [
    ['GET', '/nosuch', 404, /page not found/],
    ['PATCH', '/services', 405, /Use GET/],
    ['GET', '/v1.53/services', 400, /too new/],
    ['GET', '/v1.23/services', 400, /too old/],
    ['GET', '/services?filters={"colour":["red"]}', 400, /invalid filter 'colour'/],
    ['GET', '/services?filters=x', 400, /invalid filters/],
    ['POST', '/services/web/update', 400, /version/],
    ['POST', '/secrets/create', 400, /no body/],
    ['GET', '/distribution/a/b:1/json', 404, /no digest of a\/b:1/],
    ['GET', '/containers/json', 501, /process/],
    ['GET', '/services/%zz', 404, /%zz/],
  ]
  for (const [method, path, status, message] of table) {
    const { status: actual, json, text } = await server.call(method, path)
    assert.equal(actual, status, `${method} ${path}: ${text}`)
    assert.match((json as { message: string }).message, message)
  }
})
