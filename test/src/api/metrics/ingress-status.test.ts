import assert from 'node:assert/strict'
import { Agent, createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { toIngressReport } from '#api/metrics/ingress-report.ts'
import { edgeReplies } from '#ingress/router/edge-router.ts'
import type { IngressPort } from '#model/observed.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const web: IngressPort = {
  port: 8080,
  protocol: 'tcp',
  mode: 'http',
  serviceId: 's1',
  serviceName: 'web',
  tasks: 2,
  addresses: [{ host: '10.0.0.1', state: 'bound' }],
  clientAddress: 'header',
  errors: [],
}
const conflicting: IngressPort = {
  ...web,
  addresses: [{ host: '10.0.0.2', state: 'taken' }],
  errors: [{ text: 'another program listens at 10.0.0.2' }],
}

/**
 * Starts three nodes: the one that is queried, one with a port conflict, and an unreachable one.
 */
async function startThree(extra: object = {}) {
  const other = createServer((_req, res) =>
    res.end(
      JSON.stringify({
        ...toIngressReport([conflicting]),
        ...extra,
      }),
    ),
  )
  await new Promise<void>((resolve) => void other.listen(0, '127.0.0.1', resolve))
  const agent = new Agent()
  const { port } = other.address() as AddressInfo
  const server = await startApi({
    ingressPorts: () => [web],
    dialApi: (node) => {
      const isThird = server.mesh.nodeIds[2] === node
      return { target: `http://127.0.0.1:${isThird ? 1 : port}`, agent }
    },
  })
  return {
    server,
    async [Symbol.asyncDispose]() {
      agent.destroy()
      other.close()
      other.closeAllConnections()
      await server[Symbol.asyncDispose]()
    },
  }
}

test('lists the ports of every node, and the reason for an unreachable one', async () => {
  await using cluster = await startThree()
  const { out, code } = await meshctl(cluster.server.socketPath, ['ingress', 'ls'])
  assert.equal(code, 0)
  assert.deepEqual(
    out
      .trimEnd()
      .split('\n')
      .map((line) => line.split(/ {2,}/)),
    [
      [
        'NODE',
        'PORT',
        'MODE',
        'SERVICE',
        'TASKS',
        'BOUND',
        'LISTENING',
        'CLIENT ADDRESS',
        'WARNINGS',
      ],
      ['n1', '8080/tcp', 'http', 'web', '2', 'yes', '10.0.0.1', 'header'],
      [
        'n2',
        '8080/tcp',
        'http',
        'web',
        '2',
        'no',
        '-',
        'header',
        'another program listens at 10.0.0.2',
      ],
      [
        'n3',
        '-',
        '-',
        '-',
        '-',
        'unknown',
        '-',
        '-',
        out.match(/cannot be reached: .*$/m)?.[0] ?? '',
      ],
    ],
  )
})

test('supports --quiet and --format json', async () => {
  await using cluster = await startThree()
  const { socketPath, mesh } = cluster.server
  const [n1 = '', n2 = ''] = mesh.nodeIds
  const quiet = await meshctl(socketPath, ['ingress', 'ls', '-q'])
  assert.equal(quiet.out, `${n1}/8080/tcp\n${n2}/8080/tcp\n`)
  assert.match(quiet.err, /^warning: node n3 cannot be reached: /)
  const json = await meshctl(socketPath, ['ingress', 'ls', '--format', 'json'])
  const rows = json.out
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line) as { Bound: string })
  assert.deepEqual(
    rows.map(({ Bound }) => Bound),
    ['yes', 'no', 'unknown'],
  )
})

test('tap --errors names the nodes whose errors it does not know', async () => {
  await using cluster = await startThree()
  const { out, err } = await meshctl(cluster.server.socketPath, ['tap', '--errors'])
  assert.match(out, /^LAST +NODE .*REASON\n$/)
  assert.match(err, /^warning: node n2 sent no list.*\nwarning: node n3 cannot be reached/)
})

test('tap --errors names a route that is off, for its own host only', async () => {
  const miss = {
    Status: '404',
    Reason: edgeReplies.noRoute.reason,
    Code: 'no-route',
    Detail: '',
    Client: '',
  }
  const Errors = ['https://off.test', 'https://ff.test'].map((Target) => ({
    ...miss,
    Target,
    Count: 1,
    LastAtMs: 8e15,
  }))
  await using cluster = await startThree({ Errors })
  const run = (line: string) => meshctl(cluster.server.socketPath, line.split(' '))
  await run('edge enable')
  const labels = [
    'enable=true',
    'http.routers.a.rule=Host(`off.test`)',
    'http.routers.a.entrypoints=none',
    'http.services.a.loadbalancer.server.port=80',
  ]
  await run(`service create -d ${labels.map((it) => `-l traefik.${it}`).join(' ')} img`)
  const { out } = await run('tap --errors')
  assert.match(out, /\/off\.test .*route a\S* is off/)
  assert.match(out, /\/ff\.test .*this request\n/)
})

test('a worker reports its own ports, but does not serve the list', async () => {
  await using server = await startApi({ ingressPorts: () => [web] })
  server.mesh.role = 'worker'
  assert.deepEqual((await server.call('GET', '/mesh/ingress/self')).json, toIngressReport([web]))
  assert.equal((await server.call('GET', '/mesh/ingress')).status, 503)
})

test('warns of missing tasks, unbound ports and absent addresses', () => {
  const warnings = (port: Partial<IngressPort>): readonly string[] | undefined =>
    toIngressReport([{ ...web, ...port }]).Ports[0]?.Warnings
  assert.deepEqual(warnings({}), [])
  assert.deepEqual(warnings({ tasks: 0 }), ['no task is ready'])
  assert.deepEqual(warnings({ addresses: [] }), ['not listening yet'])
  const addresses = [
    { host: '10.0.0.1', state: 'bound' },
    { host: 'fd00::7', state: 'absent' },
  ] as const
  assert.deepEqual(warnings({ addresses }), ['the node does not have the address fd00::7'])
  assert.equal(toIngressReport([{ ...web, addresses }]).Ports[0]?.Bound, true)
  assert.equal(toIngressReport(null).Error, 'its ingress is not running')
})
