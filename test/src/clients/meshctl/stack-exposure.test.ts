// A deploy opens no more than Compose, and prints no password to a CI log.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bindAddressesOf } from '#ingress/listener/bind-address.ts'
import type { PortBinding } from '#model/engine-guards.ts'
import type { NodeRecord } from '#model/observed.ts'
import { serviceByName } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { FailureLog } from '#clients/meshctl/rollout/failure-log.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const deploy = (server: ApiServer, input: string, ...flags: string[]) =>
  meshctl(server.socketPath, ['stack', 'deploy', '-d', '-c', '-', ...flags, 's'], {
    input,
    env: { PW: 'staple' },
  })

const dbOf = (server: ApiServer) =>
  serviceByName(server.mesh.view().catalog, 's_db') ?? assert.fail()

const withPorts = (...ports: unknown[]) =>
  JSON.stringify({ services: { db: { image: 'i', ports } } })

test('a port on 0.0.0.0 listens on IPv4 only, and within the address of the node', async () => {
  await using server = await startApi()
  await deploy(server, withPorts('0.0.0.0:5432:80'))
  const options = dbOf(server).mesh.ingress.get(5432) ?? assert.fail()
  const listener = {
    protocol: 'tcp',
    port: 5432,
    serviceId: '',
    serviceName: '',
    endpoints: [],
  } as const
  const hostsOn = (listen: string) =>
    bindAddressesOf([{ ...listener, options }], { listen, local: [] }).map(({ host }) => host)
  assert.deepEqual(hostsOn('::'), ['0.0.0.0'])
  assert.deepEqual(hostsOn('10.0.0.1'), ['10.0.0.1'])
  assert.deepEqual(hostsOn('fd00::1'), [])
})

test('both wildcards, and one wildcard as Swarm reads it, mean every address', async () => {
  await using server = await startApi()
  await deploy(server, withPorts('0.0.0.0:5432:80', '[::]:5432:80'))
  assert.equal(dbOf(server).labels['mesh.ingress.5432.listen'], undefined)
  assert.equal((await deploy(server, withPorts('0.0.0.0:5432:80'), '--compat', 'swarm')).code, 0)
  assert.equal(dbOf(server).labels['mesh.ingress.5432.listen'], undefined)
})

test('a port on [::] alone is refused, unless it is in host mode', async () => {
  await using server = await startApi()
  assert.match((await deploy(server, withPorts('[::]:5432:80'))).err, /without IPv4/)
  await deploy(server, withPorts({ host_ip: '::', published: 5432, target: 80, mode: 'host' }))
  assert.equal(dbOf(server).labels['mesh.container.publish'], '[::]:5432:80/tcp')
})

const internal = (port: string, networks = 'back') => `
services: {db: {image: i, ports: ["${port}"], networks: [${networks}]}}
networks: {back: {internal: true}, front: {}}`

test('a port of a service with only internal networks is a risk, once', async () => {
  await using server = await startApi()
  const { code, err } = await deploy(server, internal('5432:80'))
  assert.equal(code, 4)
  assert.match(err, /s_db has only internal networks.*risk guard:port\/5432\/tcp:s_db/)
  assert.deepEqual(server.mesh.view().catalog.list('service'), [])

  assert.equal(
    (await deploy(server, internal('5432:80'), '--accept', 'guard:port/5432/tcp:s_db')).code,
    0,
  )
  assert.equal((await deploy(server, internal('5432:80'))).code, 0)
})

test('that risk also arises when the port leaves loopback, or the last other network goes', async () => {
  for (const before of [internal('127.0.0.1:5432:80'), internal('5432:80', 'back, front')]) {
    await using server = await startApi()
    assert.equal((await deploy(server, before)).code, 0)
    assert.equal((await deploy(server, internal('5432:80'))).code, 4)
    assert.equal((await deploy(server, internal('5432:80'), '--compat', 'swarm')).code, 0)
  }
})

/** Starts the API of one node whose record has these fields. */
async function startWith(fields: Partial<NodeRecord>): Promise<ApiServer> {
  const server = await startApi({}, { nodes: ['n1'] })
  server.mesh.recordFields = fields
  return server
}

const boundBy = (setting: PortBinding['setting']) => ({
  engineGuards: { portBinding: { address: '192.0.2.1', setting }, networkOptions: [] },
})
const hostPort = { published: 5432, target: 80, mode: 'host' }

test('a port that the engine would publish on one address is a risk, once', async () => {
  await using server = await startWith(boundBy('default-network-opts'))
  const { code, err } = await deploy(server, withPorts('5432:80'))
  assert.equal(code, 4)
  assert.match(
    err,
    /on n1, .* default-network-opts publishes ports only on 192.0.2.1.*--publish-addr 192.0.2.1/s,
  )
  assert.equal((await deploy(server, withPorts(hostPort))).code, 4)

  assert.equal((await deploy(server, withPorts('192.0.2.1:5432:80'))).code, 0)
  assert.equal((await deploy(server, withPorts('5432:80'))).code, 4, 'the port loses its address')
  assert.equal(
    (await deploy(server, withPorts('5432:80'), '--accept', 'guard:port/5432/tcp:daemon.json'))
      .code,
    0,
  )
  assert.equal((await deploy(server, withPorts('5432:80'))).code, 0)
})

test('it is a risk for service create and service update too', async () => {
  await using server = await startWith(boundBy('ip'))
  const codeOf = async (line: string) =>
    (await meshctl(server.socketPath, ['service', ...line.split(' ')])).code
  const create = 'create -d --no-resolve-image --name db -p 5432:80'
  assert.equal(await codeOf(`${create} i`), 4)
  assert.equal(await codeOf(`${create} --accept guard:port/5432/tcp:daemon.json i`), 0)
  assert.equal(await codeOf('update -d --env-add A=1 db'), 0)
  assert.equal(await codeOf('update -d --publish-add 5433:81 db'), 4)
})

test('that is no risk if the file names an address, or if the port stays within the binding', async () => {
  const cases = [
    [{}, '5432:80', 4],
    [{}, '0.0.0.0:5432:80', 0],
    [{}, hostPort, 0],
    [{ publishAddr: '192.0.2.1' }, '5432:80', 0],
    [{ publishAddr: '127.0.0.1' }, '5432:80', 0],
    [{ publishAddr: '192.0.2.2' }, '5432:80', 4],
  ] as const
  for (const [fields, port, code] of cases) {
    await using server = await startWith({ ...boundBy('ip'), ...fields })
    assert.equal((await deploy(server, withPorts(port))).code, code, JSON.stringify([fields, port]))
  }
})

test('a new network that the engine would isolate is a risk', async () => {
  await using server = await startWith({
    engineGuards: { networkOptions: ['enable_ip_masquerade'] },
  })
  const { code, err } = await deploy(server, withPorts())
  assert.equal(code, 4)
  assert.match(err, /enable_ip_masquerade.*guard:network\/s_default:daemon.json/s)
  assert.equal((await deploy(server, withPorts(), '--compat', 'swarm')).code, 0)
})

test('with enable_ipv6, a port in host mode must not take IPv6 clients', async () => {
  await using server = await startApi()
  const deployPort = (port: unknown) =>
    deploy(
      server,
      JSON.stringify({
        services: { db: { image: 'i', ports: [port] } },
        networks: { default: { enable_ipv6: true } },
      }),
    )
  assert.match((await deployPort(hostPort)).err, /each IPv6 client as the network's gateway/)
  assert.deepEqual(server.mesh.view().catalog.list('service'), [])
  assert.equal((await deployPort({ ...hostPort, host_ip: '0.0.0.0' })).code, 0)
})

test('with enable_ipv6, a port that would disguise IPv6 clients is a risk in every deploy', async () => {
  await using server = await startApi()
  const deployPort = (port: string, labels = {}, ...flags: string[]) => {
    const services = { db: { image: 'i', ports: [port], deploy: { labels } } }
    const networks = { default: { enable_ipv6: true } }
    return deploy(server, JSON.stringify({ services, networks }), ...flags)
  }

  const { code, err } = await deployPort('8080:80')
  assert.equal(code, 4)
  assert.match(err, /take for local ones \(risk guard:ipv6\/8080\/tcp:s_db\)/)
  assert.deepEqual(server.mesh.view().catalog.list('service'), [])
  assert.equal((await deployPort('8080:80', {}, '--accept', 'guard:ipv6/8080/tcp:s_db')).code, 0)
  assert.equal((await deployPort('8080:80')).code, 4)
  assert.equal((await deployPort('8080:80/udp')).code, 4)
  assert.equal(
    (await deployPort('8080:80', { 'mesh.ingress.8080.client-address': 'hide' })).code,
    4,
  )

  assert.equal((await deployPort('0.0.0.0:8080:80')).code, 0)
  assert.equal((await deployPort('8080:80', { 'mesh.ingress.8080.protocol': 'http' })).code, 0)
  assert.equal((await deployPort('8080:80', { 'mesh.ingress.8080.proxy-protocol': 'v2' })).code, 0)
  assert.equal((await deployPort('8080:80', {}, '--compat', 'swarm')).code, 0)
})

test("a failed task's log has its passwords only at a terminal outside CI", async () => {
  await using server = await startApi(
    {
      async *taskLogs() {
        const text = Buffer.from('refused: correct-horse, staple\n')
        yield { at: '2027-01-01T00:00:00.000000000Z', attributes: '', stream: 'stderr', text }
      },
    },
    { nodes: ['n1'] },
  )
  await deploy(
    server,
    `services: {db: {image: i, environment: {LOGIN: correct-horse}, secrets: [pw]}}
secrets: {pw: {environment: PW}}`,
  )
  const [task] = tasksOfService(server.mesh.view().catalog, dbOf(server).id)
  using client = new MeshClient({ kind: 'unix', path: server.socketPath })

  const printed = async (isTerminal: boolean, env = {}) => {
    let text = ''
    const io = { isTerminal, env, err: (more: string) => (text += more) }
    const log = new FailureLog({ client, io } as never)
    await log.observe([{ ID: task?.id, Status: { State: 'failed' } } as never])
    await log.print()
    return text
  }
  assert.match(await printed(true), /refused: correct-horse, staple/)
  assert.match(await printed(false), /refused: \$\{LOGIN\}, \$\{secret s_pw\}/)
  assert.equal(await printed(true, { CI: 'true' }), await printed(false))
})
