import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { isOvertaken } from '#clients/meshctl/stack/ticket.ts'
import { newObject } from '#model/catalog-object.ts'
import { reservedNamesKind } from '#model/cluster/reserved-names.ts'
import { stackDeployKind, type TicketRedemption } from '#model/cluster/stack-ticket.ts'
import { deployNumberOf } from '#model/deploy-mark.ts'
import { namespaceLabel } from '#model/docker.ts'
import { servicesOf } from '#model/service.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

function clientOf({ socketPath }: ApiServer) {
  const client = new MeshClient({ kind: 'unix', path: socketPath })
  return {
    client,
    draw: () => client.call('GET /mesh/stacks/{}/ticket', 's'),
    redeem: (ticket: Omit<TicketRedemption, 'Digest'>, Digest: string) =>
      client.call('POST /mesh/stacks/{}/ticket', 's', { body: { ...ticket, Digest } }),
    [Symbol.dispose]: () => client[Symbol.dispose](),
  }
}

test('a deploy that began earlier cannot begin its changes after a later one', async () => {
  await using server = await startApi()
  using api = clientOf(server)
  const later = await api.draw()
  const earlier = { ...later, Ticket: later.Ticket - 1 }
  const { Token, IsContended } = await api.redeem(later, 'new')
  assert.equal(IsContended, false)
  await assert.rejects(api.redeem(earlier, 'old'), isOvertaken)
  assert.deepEqual(await api.redeem(earlier, 'new'), { Token, IsContended: true })
})

test('of two deploys with the same ticket, the replaced one reserves no names', async () => {
  await using server = await startApi()
  using api = clientOf(server)
  const ticket = await api.draw()
  await api.redeem(ticket, 'first')
  const { Token } = await api.redeem(ticket, 'second')

  const Names = { Deploy: 1, Networks: [] }
  await assert.rejects(api.redeem({ ...ticket, Names }, 'first'), isOvertaken)
  assert.equal((await api.redeem({ ...ticket, Names }, 'second')).Token, Token)
})

test('every write of an overtaken deploy is refused, and a write without a token is not', async () => {
  await using server = await startApi()
  using api = clientOf(server)
  const { client } = api
  const Labels = { [namespaceLabel]: 's' }
  const body = { Name: 's_a', Labels, TaskTemplate: { ContainerSpec: { Image: 'i' } } }
  const query = { fence: (await api.redeem(await api.draw(), 'old')).Token }
  const { ID } = await client.call('POST /services/create', { body, query })
  const version = (await client.call('GET /services/{}', ID)).Version.Index

  await api.redeem(await api.draw(), 'new')
  for (const write of [
    () => client.call('POST /services/create', { body: { ...body, Name: 's_b' }, query }),
    () => client.call('POST /services/{}/update', ID, { body, query: { ...query, version } }),
    () =>
      client.call('POST /mesh/secrets/put', {
        body: { Spec: { Name: 'k', Labels, Data: 'YQ==' } },
        query,
      }),
    () => client.call('DELETE /services/{}', ID, { query }),
    () =>
      client.call('POST /mesh/restore-points/{}', 's', {
        body: { Deploy: 1 },
        query,
      }),
  ]) {
    await assert.rejects(write, isOvertaken)
  }
  await client.call('DELETE /services/{}', ID)
})

test('a ticket from the future blocks no later deploy, and old deploys are forgotten', async () => {
  await using server = await startApi()
  using api = clientOf(server)
  const object = newObject(stackDeployKind, 'gone', { Ticket: 1, Digest: '', Token: '' })
  server.mesh.apply([{ kind: 'create', object }], 'request', 0)
  await api.redeem({ Ticket: Number.MAX_SAFE_INTEGER, Version: 0 }, 'a')
  await api.redeem(await api.draw(), 'b')
  assert.deepEqual(
    server.mesh
      .view()
      .catalog.list(stackDeployKind)
      .map(({ id }) => id),
    ['s'],
  )
})

test('a deploy reserves the names that it adds before its first service, and the next one forgets them', async () => {
  await using server = await startApi()
  server.mesh.useDocker()
  const stored = () => server.mesh.view().catalog.get(reservedNamesKind, 's')
  const deployOf = (services: string) =>
    succeeded(
      meshctl(server.socketPath, ['stack', 'deploy', '-d', '--prune', '-c', '-', 's'], {
        input: `services: {${services}}`,
      }),
    )

  await deployOf('web: {image: i}, db: {image: i}')
  const services = servicesOf(server.mesh.view().catalog)
  const Deploy = deployNumberOf(services[0]?.body.Spec)
  assert.deepEqual(stored()?.body, {
    Deploy,
    Networks: [{ Name: 's_default', Aliases: ['db', 'web'] }],
  })
  assert.ok(services.every(({ specVersion }) => specVersion > (stored()?.version ?? Infinity)))

  await deployOf('web: {image: i}, db: {image: i, networks: {default: {aliases: [sql]}}}')
  assert.match(JSON.stringify(stored()?.body), /"Aliases":\["sql","db"\]/)
  await deployOf('web: {image: i}')
  assert.equal(stored(), undefined)
})

const file = `
secrets: {key: {environment: KEY}}
services:
  db: {image: i, deploy: {labels: ['v=\${DB}']}}
  web: {image: i, deploy: {labels: ['v=\${WEB}']}, secrets: [key], depends_on: {db: {condition: service_healthy}}}`

const deploy = ({ socketPath }: ApiServer, [DB, WEB, KEY]: string) =>
  meshctl(socketPath, ['stack', 'deploy', '-d', '-c', '-', 's'], {
    input: file,
    env: { DB, WEB, KEY },
  })

for (const [name, versions] of [
  ['a new version', '333'],
  ['another secret', '223'],
  ['the version that still runs', '212'],
] as const) {
  test(`a deploy that waits for depends_on does not overwrite a later deploy of ${name}`, async () => {
    await using server = await startApi()
    await succeeded(deploy(server, '111'))

    // The older deploy is held at its first poll after the update of the database.
    const { mesh } = server
    const deployed = () => servicesOf(mesh.view().catalog).map(({ labels }) => labels['v'])
    const held = Promise.withResolvers<void>()
    const released = Promise.withResolvers<void>()
    const barrier = mesh.barrier.bind(mesh)
    mesh.barrier = async () => {
      if (deployed()[0] !== '2') return barrier()
      mesh.barrier = barrier
      held.resolve()
      await released.promise
    }
    const older = deploy(server, '222')
    await held.promise
    await succeeded(deploy(server, versions))
    released.resolve()

    const { code, err } = await older
    assert.equal(code, 1)
    assert.match(err, /replaced by a later deploy/)
    assert.doesNotMatch(err, /not found|stack rollback/)
    assert.equal(deployed().join(''), versions.slice(0, 2))
  })
}
