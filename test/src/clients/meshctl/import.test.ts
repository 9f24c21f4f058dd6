// `meshctl import` against the API of a fake cluster. test/long/guides/migration.test.ts uses a real Swarm.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { edgeServiceOf } from '#model/cluster/edge.ts'
import { isKept } from '#model/edge/ownership.ts'
import { serviceByName, servicesOf } from '#model/service.ts'
import { volumesOf } from '#model/volumes/volume.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const server = await startApi()
const dir = mkdtempDisposableSync(join(tmpdir(), 'import-'))
const file = join(dir.path, 'swarm.json')
const run = (line: string) => meshctl(server.socketPath, line.split(' '))
const Labels = { 'com.docker.stack.namespace': 'shop' }

const service = (Name: string, container: object, spec: object = {}, rest: object = {}) => ({
  ID: Name,
  Spec: {
    Name,
    Labels,
    Mode: { Replicated: { Replicas: 2 } },
    TaskTemplate: { ContainerSpec: { Image: 'a:1', ...container } },
    ...spec,
  },
  ...rest,
})
const port = { Protocol: 'tcp', TargetPort: 80, PublishMode: 'ingress' }

writeFileSync(
  file,
  JSON.stringify({
    format: 'meshd-swarm-state/1',
    nodes: [
      {
        ID: 'old',
        Spec: { Role: 'worker', Labels: { zone: 'a' } },
        Description: { Hostname: 'Later' },
      },
      { ID: 'second', Spec: { Role: 'manager' }, Description: { Hostname: 'n2' } },
    ],
    networks: [
      {
        Id: 'net',
        Name: 'back',
        Driver: 'overlay',
        Scope: 'swarm',
        IPAM: { Config: [{ Subnet: '10.9.0.0/24' }] },
      },
    ],
    secrets: [{ ID: 's', Spec: { Name: 'token' } }],
    configs: [],
    services: [
      service(
        'db',
        {
          Mounts: [{ Type: 'volume', Source: 'data', Target: '/d' }],
          Secrets: [
            {
              SecretID: 's',
              SecretName: 'token',
              File: { Name: 't', UID: '0', GID: '0', Mode: 292 },
            },
          ],
        },
        { Mode: { Replicated: { Replicas: 1 } } },
      ),
      service(
        'pair',
        { Mounts: [{ Type: 'volume', Source: 'common', Target: '/d' }] },
        { Labels: { 'mesh.route': 'pair.test:80' } },
      ),
      service(
        'set',
        { Mounts: [{ Type: 'volume', Source: 'p{{.Task.Slot}}', Target: '/d' }] },
        { Labels: {} },
      ),
      service(
        'web',
        {},
        {
          Networks: [{ Target: 'net' }],
          EndpointSpec: { Ports: [{ ...port, PublishedPort: 81 }, port] },
        },
        { Endpoint: { Ports: [81, 30007].map((PublishedPort) => ({ ...port, PublishedPort })) } },
      ),
      service(
        'files',
        { Mounts: [{ Type: 'bind', Source: '/srv', Target: '/d' }] },
        { Labels: {} },
      ),
      service('agent', {}, { Mode: { Global: {} } }),
      service('once', {}, { Mode: { ReplicatedJob: {} } }),
      service('plugin', {}, { TaskTemplate: { Runtime: 'plugin' } }),
    ],
    tasks: [
      { ServiceID: 'db', NodeID: 'second', DesiredState: 'shutdown' },
      ...['db', 'files', 'pair', 'set'].map((ServiceID) => ({
        ServiceID,
        NodeID: 'old',
        DesiredState: 'running',
        Slot: 1,
      })),
      { ServiceID: 'set', NodeID: 'second', DesiredState: 'running', Slot: 2 },
    ],
  }),
)

const modes = () =>
  Object.fromEntries(
    servicesOf(server.mesh.view().catalog).map(({ name, mode }) => [
      name,
      'replicas' in mode ? mode.replicas : mode.kind,
    ]),
  )

after(async () => {
  dir.remove()
  await server[Symbol.asyncDispose]()
})

test('a dry run reports what would differ, and writes nothing', async () => {
  await run('network create --subnet 10.9.0.0/16 other')
  const { index } = server.mesh.view().catalog
  const { out } = await run(`import --from ${file} --dry-run`)
  assert.match(out, /network back: would be created\n {2}it gets another subnet/)
  assert.match(out, /service web: would be created, stopped/)
  assert.match(out, /service files: .*\n {2}it can write to \/srv on Later/)
  assert.equal(server.mesh.view().catalog.index, index)
})

test('a missing secret leaves out only its service, and a second run adds it', async () => {
  const first = await run(`import --from ${file} --secrets ${dir.path}`)
  assert.equal(first.code, 1)
  assert.match(first.err, /not imported: secret token, service db, service plugin\n/)
  writeFileSync(join(dir.path, 'token'), 'x')
  const second = await run(`import --from ${file} --secrets ${dir.path}`)
  assert.match(second.err, /not imported: service plugin\n/)
  assert.deepEqual(modes(), { agent: 0, db: 0, files: 0, once: 0, pair: 0, set: 0, web: 0 })
  assert.match((await run('service ls')).out, /web .*\/0 \(stopped\).*:81->80\/tcp, \*:30007->80/)
  assert.deepEqual((await server.call('GET', '/mesh/node-presets')).json, { later: { zone: 'a' } })
})

test('the routes of an imported service are kept, whatever older stacks have', () => {
  const pair = serviceByName(server.mesh.view().catalog, 'pair') ?? assert.fail()
  const read = edgeServiceOf(pair)
  assert.deepEqual(
    read.mesh.routers.map((router) => isKept(read, router)),
    [true],
  )
})

test('a volume is recorded once, for the machine of its running task', async () => {
  assert.deepEqual(
    volumesOf(server.mesh.view().catalog)
      .map(({ name, body }) => `${name} ${body.FormerHost} ${body.Services.join()}`)
      .sort(),
    ['common later pair', 'data later db', 'p1 later set', 'p2 n2 set'],
  )
  const { out } = await run('service inspect db pair set -f json')
  assert.deepEqual(
    out.split('\n', 3).map((line) => line.includes('node.hostname==Later')),
    [false, true, false],
  )
})

test('`--save` does not replace a file', async () => {
  assert.match((await run(`import --from ${file} --save ${file}`)).err, /already exists\n.*\ntry: /)
})

test('`stack start` starts all but jobs, and an import then leaves them alone', async () => {
  assert.match((await run('stack start -d shop')).err, /job once stays stopped/)
  await run('service scale -d web=5')
  await run(`import --from ${file}`)
  assert.deepEqual(modes(), { agent: 'global', db: 1, files: 0, once: 0, pair: 0, set: 0, web: 5 })
  await run('stack stop -d shop')
  assert.deepEqual(modes(), { agent: 0, db: 0, files: 0, once: 0, pair: 0, set: 0, web: 0 })
})

test('an unreachable Swarm and a foreign file are reported', async () => {
  assert.match((await run('import --from unix:///missing.sock')).err, /cannot read the Swarm/)
  assert.match((await run(`import --from ${join(dir.path, 'token')}`)).err, /cannot read/)
})
