import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec, TaskSpec } from '#model/docker.ts'
import type { ApiService } from '#model/responses/objects.ts'
import type { ErrorResponse } from '#model/responses/system.ts'
import { serviceByName } from '#model/service.ts'
import { changedFixedFields } from '#model/cluster/free-fields.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const TaskTemplate = { ContainerSpec: { Image: 'a' } }

const read = async (server: ApiServer): Promise<ApiService> =>
  (await server.call('GET', '/services/Web')).json as ApiService

async function writeBack(server: ApiServer, changes: Partial<ServiceSpec>): Promise<void> {
  const { Spec, Version } = await read(server)
  const path = `/services/Web/update?version=${Version.Index}`
  assert.equal((await server.call('POST', path, { ...Spec, ...changes })).status, 200)
}

const storedSpec = (server: ApiServer): ServiceSpec =>
  serviceByName(server.mesh.view().catalog, 'Web')?.body.Spec ?? assert.fail('no service')

test('a minimal spec comes back with what Swarm fills in', async () => {
  await using server = await startApi()
  const ContainerSpec = { Image: 'a', Privileges: {}, Env: [], TTY: false }
  const spec = { Name: 'Web', TaskTemplate: { ContainerSpec, RestartPolicy: {} }, UpdateConfig: {} }
  await server.call('POST', '/services/create', spec)
  const { Spec, Endpoint } = await read(server)
  assert.deepEqual(Endpoint, { Spec: {} })
  assert.deepEqual(Spec, {
    Name: 'Web',
    Labels: {},
    TaskTemplate: {
      ContainerSpec: {
        Image: 'a',
        Privileges: { CredentialSpec: null, SELinuxContext: null, NoNewPrivileges: false },
        Isolation: 'default',
      },
      RestartPolicy: { Condition: 'any', MaxAttempts: 0 },
      ForceUpdate: 0,
      Runtime: 'container',
    },
    Mode: { Replicated: { Replicas: 1 } },
    UpdateConfig: {
      Parallelism: 0,
      FailureAction: 'pause',
      MaxFailureRatio: 0,
      Order: 'stop-first',
    },
  })
})

const sparse: TaskSpec = {
  ContainerSpec: {
    Image: 'a',
    Privileges: { Seccomp: {}, AppArmor: {}, SELinuxContext: {} },
    Mounts: [
      { Source: '/a', Target: '/a', BindOptions: { NonRecursive: true } },
      { Source: '/b', Target: '/b', BindOptions: {} },
      { Type: 'tmpfs', Target: '/c', TmpfsOptions: { Options: [] } },
    ],
    DNSConfig: { Options: [] },
    Ulimits: [{ Name: 'nofile' }],
    Init: false,
    StopGracePeriod: 0,
  },
  Resources: { Limits: { Pids: 0 } },
  LogDriver: { Name: 'a', Options: {} },
}

test('a spec that is written back as it was shown needs no new container', async () => {
  await using server = await startApi()
  await server.call('POST', '/services/create', { Name: 'Web', TaskTemplate: sparse })
  await writeBack(server, {})
  const written = storedSpec(server).TaskTemplate
  assert.equal(written.ContainerSpec.Mounts?.[0]?.BindOptions?.Propagation, 'rprivate')
  assert.ok(isSameContainer(sparse, written))
  assert.ok(!isSameContainer(sparse, { ...written, ForceUpdate: (written.ForceUpdate ?? NaN) + 1 }))
})

test('the order that is shown as a default becomes explicit only if the client means it', async () => {
  await using server = await startApi()
  const spec = { Name: 'Web', TaskTemplate, UpdateConfig: { FailureAction: 'continue' } }
  const flags = 'service update -d --update-order stop-first --env-add A=b Web'.split(' ')
  const explicit = {
    ...spec,
    Labels: { a: 'b' },
    UpdateConfig: { ...spec.UpdateConfig, Order: 'stop-first' },
  }
  for (const [change, expected] of [
    [() => writeBack(server, { Mode: { Replicated: { Replicas: 2 } } }), undefined],
    [() => writeBack(server, {}), 'stop-first'],
    [() => writeBack(server, explicit as ServiceSpec), 'stop-first'],
    [() => meshctl(server.socketPath, flags), 'stop-first'],
  ] as const) {
    await server.call('POST', '/services/create', spec)
    await change()
    assert.equal(storedSpec(server).UpdateConfig?.Order, expected)
    await server.call('DELETE', '/services/Web')
  }
})

test("an error has exactly Swarm's message, and meshctl prints the advice", async () => {
  await using server = await startApi()
  const create = () => server.call('POST', '/services/create', { Name: 'Web', TaskTemplate })
  await create()
  const { status, json } = await create()
  assert.deepEqual(
    [status, (json as ErrorResponse).message],
    [
      409,
      'rpc error: code = AlreadyExists desc = name conflicts with an existing object: service Web already exists',
    ],
  )
  const { code, err } = await meshctl(server.socketPath, ['node', 'demote', 'n1', 'n2', 'n3'])
  assert.equal(code, 4, err)
  assert.match(err, /try: promote another node first/)
})

test('a DNS server that the docker CLI 29 writes back in canonical form is no change', () => {
  const stored = withDnsServer('2001:DB8:0:0:0:0:0:53')
  const written = withDnsServer('2001:db8::53')
  assert.ok(isSameContainer(stored.TaskTemplate, written.TaskTemplate))
  assert.deepEqual(changedFixedFields(stored, written), [])
  assert.deepEqual(changedFixedFields(stored, withDnsServer('2001:db8::54')), [
    'DNSConfig.Nameservers',
  ])
})

function withDnsServer(address: string) {
  const ContainerSpec = { Image: 'web:1', DNSConfig: { Nameservers: [address] } }
  return { Name: 'web', TaskTemplate: { ContainerSpec }, Mode: { Replicated: { Replicas: 1 } } }
}
