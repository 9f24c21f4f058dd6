import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ApiService, WriteResult } from '#model/responses/objects.ts'
import { startApi } from '#test/support/api-server.ts'
import { acceptedSpecOf, acceptedSpecs } from '#test/support/docker/accepted-specs.ts'

for (const [name, accepted] of Object.entries(acceptedSpecs)) {
  test(`accepts ${name}, and the stored spec in an update`, async () => {
    await using server = await startApi()
    const created = await server.call('POST', '/services/create', acceptedSpecOf('a', accepted))
    assert.equal(created.status, 201, created.text)
    assert.match((created.json as WriteResult).Warnings?.join('\n') ?? '', accepted.warning ?? /^$/)
    const { Spec, Version } = (await server.call('GET', '/services/a')).json as ApiService
    assert.equal(Spec.TaskTemplate.Runtime, 'container')
    const updated = await server.call('POST', `/services/a/update?version=${Version.Index}`, Spec)
    assert.equal(updated.status, 200, updated.text)
  })
}

test('stores the choices of a port as Swarm reads them', async () => {
  await using server = await startApi()
  const Ports = [
    { TargetPort: 53, Protocol: 'UDP', PublishMode: 'HOST' },
    { TargetPort: 80, Protocol: 'http', PublishMode: '' },
  ]
  await server.call(
    'POST',
    '/services/create',
    acceptedSpecOf('a', { service: { EndpointSpec: { Ports } } }),
  )
  const { Spec } = (await server.call('GET', '/services/a')).json as ApiService
  assert.deepEqual(Spec.EndpointSpec?.Ports, [
    { TargetPort: 53, Protocol: 'udp', PublishMode: 'host' },
    { TargetPort: 80, Protocol: 'tcp', PublishMode: 'ingress' },
  ])
})

test('warns of privileged labels until the cluster allows them', async () => {
  await using server = await startApi()
  const service = {
    Labels: { 'mesh.container.privileged': 'true', 'mesh.container.shm-size': '1g' },
  }
  const create = async (name: string): Promise<unknown> => {
    const { json } = await server.call(
      'POST',
      '/services/create',
      acceptedSpecOf(name, { service }),
    )
    return (json as WriteResult).Warnings?.map((warning) => warning.split(',')[0])
  }
  const updateSwarm = async (spec: object): Promise<number> => {
    const { Version } = (await server.call('GET', '/swarm')).json as ApiService
    return (await server.call('POST', `/swarm/update?version=${Version.Index}`, spec)).status
  }
  assert.deepEqual(await create('a'), ['mesh.container.privileged is ignored'])
  assert.equal(await updateSwarm({ Labels: { 'mesh.allow-privileged': 'yes' } }), 400)
  assert.equal(await updateSwarm({ Labels: { 'mesh.allow-privileged': 'true' } }), 200)
  assert.equal(await updateSwarm({}), 200)
  assert.equal(await create('b'), undefined)
})
