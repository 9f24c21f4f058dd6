// Gives the same `inflightreq` and `inflightconn` labels to Traefik 3 and to an ingress worker, and
// compares which requests each admits while the earlier ones are still in progress.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import { connect, type Socket } from 'node:net'
import { after, test } from 'node:test'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { compileLabels } from '#test/src/model/edge/compile-labels.ts'
import { taskPort } from '#test/src/model/edge/label-cases.ts'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import { buildEdgeTable } from '#test/src/ingress/router/edge-table.ts'
import { TestNode } from '#test/src/ingress/test-node.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { eventually } from '#test/support/eventually.ts'
import { startTraefik } from './traefik-swarm.ts'

/** A request, and its status. 0 is a connection that ends without a response. */
interface Step {
  readonly status: number
  /** The case's first router has the hosts `a` and `b`, and its second one `c`. */
  readonly host?: 'b' | 'c'
  readonly from?: string
  readonly field?: string
}

const other = '127.0.79.9'
const ok = { status: 200 }
const refused = { status: 429 }
const cases: Readonly<Record<string, readonly [Record<string, string>, ...Step[]]>> = {
  'counts for each host by default, over all clients': [
    { amount: '2' },
    ...[ok, { ...ok, from: other }, refused, { ...refused, from: other }],
    { ...ok, host: 'b' },
  ],
  'counts for each address with an ipstrategy': [
    { amount: '1', 'sourcecriterion.ipstrategy.depth': '0' },
    ok,
    { ...refused, host: 'b' },
    { ...ok, from: other },
  ],
  'counts for each value of a header, and for each router': [
    { amount: '1', 'sourcecriterion.requestheadername': 'x-user' },
    ...[ok, refused].map((step) => ({ ...step, field: 'X-User: ann' })),
    { ...ok, field: 'X-User: bob' },
    { ...ok, field: 'X-User: ann', host: 'c' },
    ...[ok, refused],
  ],
  'counts for each host with requesthost': [
    { amount: '1', 'sourcecriterion.requesthost': 'true' },
    ...[ok, { ...refused, from: other }],
    { ...ok, host: 'b' },
  ],
  'refuses all with an amount of 0': [{ amount: '0' }, refused],
}

const taskHost = '127.0.79.1'
/** Each response has begun, and stays incomplete. */
const responses: ServerResponse[] = []
const task = createServer((_request, response) => {
  responses.push(response)
  response.write('x')
})
await once(task.listen(taskPort, taskHost), 'listening')

const labels: Record<string, string> = {
  's.app.loadbalancer.server.port': `${taskPort}`,
  'r.ready.rule': 'Host(`ready-a.test`)',
  'r.ready.entrypoints': 'web',
  'traefik.tcp.services.raw.loadbalancer.server.port': `${taskPort}`,
  'traefik.tcp.middlewares.two.inflightconn.amount': '2',
  'traefik.tcp.routers.raw.rule': 'HostSNI(`*`)',
  'traefik.tcp.routers.raw.entrypoints': 'websecure',
  'traefik.tcp.routers.raw.middlewares': 'two',
}
for (const [at, [options]] of Object.values(cases).entries()) {
  for (const [key, value] of Object.entries(options)) labels[`m.m${at}.inflightreq.${key}`] = value
  const rules = [`Host(\`${at}-a.test\`) || Host(\`${at}-b.test\`)`, `Host(\`${at}-c.test\`)`]
  for (const [index, rule] of rules.entries()) {
    labels[`r.r${at}-${index}.rule`] = rule
    labels[`r.r${at}-${index}.entrypoints`] = 'web'
    labels[`r.r${at}-${index}.middlewares`] = `m${at}`
  }
}

const traefik = await startTraefik(() => taskHost)
traefik.deploy({ app: labels })
const meshd = { host: '127.0.0.1', web: await freePort(), websecure: await freePort() }
const identity = await new TestCluster().member()
const node = new TestNode(identity, { address: meshd.host, port: await freePort() })
const EntryPoints = (['web', 'websecure'] as const).map(
  (Name) => ({ Name, Protocol: 'tcp', Port: meshd[Name] }) as const,
)
const { routes, upstreams } = compileLabels({ app: labels }, { EntryPoints })
const spec = { port: taskPort, tasks: { app: `${taskHost}:${taskPort}` } }
const specs = Object.fromEntries(upstreams.map(({ key }) => [key, spec]))
node.worker.receive({
  kind: 'routes',
  table: buildEdgeTable(node.id, { ...routes, upstreams: specs }),
})
node.listen(EntryPoints.map(({ Port }) => ({ protocol: 'tcp', host: meshd.host, port: Port })))
const sockets: Socket[] = []
after(() => {
  for (const socket of sockets) socket.destroy()
  node.worker.stop()
  task.close().closeAllConnections()
})

function send(port: number, name: string, { host, from, field }: Step): Promise<number> {
  const socket = connect({ host: '127.0.0.1', port, localAddress: from ?? '127.0.79.8' })
  sockets.push(socket)
  const lines = ['GET / HTTP/1.1', `Host: ${name}-${host ?? 'a'}.test`, ...(field ? [field] : [])]
  socket.write(`${lines.join('\r\n')}\r\n\r\n`)
  return new Promise((resolve) => {
    socket.on('data', (data) => resolve(Number(String(data).split(' ')[1])))
    socket.on('error', () => {}).on('close', () => resolve(0))
  })
}

/** Runs the steps on both proxies. Once all has ended, the first step must have its status again. */
async function compare(entryPoint: 'web' | 'websecure', name: string, steps: readonly Step[]) {
  for (const proxy of [traefik.proxy, meshd] satisfies ProxyAddress[]) {
    const actual = []
    for (const step of steps) {
      actual.push({ ...step, status: await send(proxy[entryPoint], name, step) })
    }
    assert.deepEqual(actual, steps, proxy === meshd ? 'meshd' : 'Traefik')
    for (const response of responses.splice(0)) response.end()
    if (entryPoint === 'websecure') for (const socket of sockets.splice(0)) socket.destroy()
    await eventually(async () => {
      assert.equal(await send(proxy[entryPoint], name, steps[0] ?? ok), steps[0]?.status)
    })
  }
}

for (const { web } of [traefik.proxy, meshd]) {
  await eventually(async () => assert.equal(await send(web, 'ready', ok), 200))
}

for (const [at, [name, [, ...steps]]] of Object.entries(cases).entries()) {
  test(`inflightreq ${name}`, () => compare('web', String(at), steps))
}

test('inflightconn counts for each address', () =>
  compare('websecure', 'raw', [ok, ok, { status: 0 }, { ...ok, from: other }]))
