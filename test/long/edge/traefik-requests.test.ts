// Gives the same labels to Traefik 3 and to an ingress worker, sends both the same requests, and
// compares the complete responses and what the task has received. Only the listed differences pass.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, request as httpRequest, type IncomingMessage } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { taskPort } from '#test/src/model/edge/label-cases.ts'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import { eventually } from '#test/support/eventually.ts'
import { startProxyPair } from './proxy-pair.ts'
import { authAddress, requestCases, type ComparedRequest } from './request-cases.ts'

const taskHost = '127.0.78.1'
/** What each server has last received, as `task x-real-ip` or `auth url`. */
let received: Record<string, string> = {}

function record(server: string, { method, url, headers }: IncomingMessage): void {
  for (const [name, value] of Object.entries({ ...headers, method, url })) {
    received[`${server} ${name}`] = String(value)
  }
}

/** The query sets the response's fields, and `size` the length of its body. */
const task = createServer((request, response) => {
  record('task', request)
  const query = new URLSearchParams(request.url?.split('?')[1])
  for (const [name, value] of query) if (name.includes('-')) response.setHeader(name, value)
  request.resume().on('end', () => response.end('x'.repeat(Number(query.get('size') ?? 2))))
}).on('upgrade', (request: IncomingMessage, socket) => {
  record('task', request)
  socket.end(
    'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n',
  )
})
const auth = createServer((request, response) => {
  record('auth', request)
  const { cookie } = request.headers
  const query = new URLSearchParams(request.url?.split('?')[1])
  response.statusCode = Number(query.get('status') ?? (cookie === undefined ? 302 : 200))
  if (cookie === 'user') response.setHeader('x-user', 'ann').setHeader('x-auth-role', 'admin')
  response
    .setHeader('location', query.get('location') ?? 'https://login.test/')
    .setHeader('set-cookie', ['s=1', 't=2'])
  response.end('from auth')
})
await once(task.listen(taskPort, taskHost), 'listening')
await once(auth.listen(authAddress), 'listening')

/** One service has the routers of all cases. Case N has the host `cN.test`, with and without TLS. */
const labels: Record<string, string> = {}
for (const [at, { middleware = {}, next, service = {} }] of requestCases.entries()) {
  const name = `c${at}`
  for (const [key, value] of Object.entries(middleware)) labels[`m.${name}.${key}`] = value
  for (const [key, value] of Object.entries(next ?? {})) labels[`m.${name}-next.${key}`] = value
  for (const [key, value] of Object.entries({ 'server.port': `${taskPort}`, ...service })) {
    labels[`s.${name}.loadbalancer.${key}`] = value
  }
  for (const router of [name, `${name}-tls`]) {
    labels[`r.${router}.rule`] = `Host(\`${name}.test\`)`
    labels[`r.${router}.service`] = name
    if (router !== name) labels[`r.${router}.tls`] = 'true'
    if (Object.keys(middleware).length > 0) {
      labels[`r.${router}.middlewares`] = next ? `${name},${name}-next` : name
    }
  }
}

const { traefik, meshd } = await startProxyPair({ app: labels }, () => taskHost)
after(() => {
  for (const server of [task, auth]) server.close().closeAllConnections()
})

/** Each proxy frames and dates its messages. Only meshd adds request ids and CDN-Loop, and only Traefik X-Retry-In. */
const ignored =
  /^\w+ (connection|keep-alive|date|transfer-encoding|x-request-id|x-retry-in)$|^auth cdn-loop$/
/** The proxy's own responses differ in their text. */
const ownBody =
  /^response (content-type|content-length|cache-control|proxy-status|x-content-type-options)$/

async function observe(
  proxy: ProxyAddress,
  name: string,
  {
    path = '/',
    method = 'GET',
    port = '',
    isTls = false,
    headers,
    body,
    isLocalReply,
  }: ComparedRequest,
): Promise<Record<string, string>> {
  received = {}
  const all = { host: `${name}.test${port}`, 'accept-encoding': 'identity', ...headers }
  const options = { host: proxy.host, path, method, headers: all, agent: false } as const
  const outgoing = isTls
    ? httpsRequest({ ...options, port: proxy.websecure, rejectUnauthorized: false })
    : httpRequest({ ...options, port: proxy.web })
  outgoing.on('upgrade', (head, socket) => outgoing.emit('response', head, socket.destroy()))
  const [response] = (await once(outgoing.end(body), 'response')) as [IncomingMessage]
  if (response.statusCode !== 101) await buffer(response)
  const fields = Object.entries({ ...response.headers, status: response.statusCode })
  const isOwn = isLocalReply ?? Object.keys(received).length === 0
  const isCoded = response.headers['content-encoding'] !== undefined
  const observed = [
    ...Object.entries(received),
    ...fields.map(([field, value]) => [`response ${field}`, String(value)] as const),
  ].filter(([key]) => !ignored.test(key) && !(isOwn && ownBody.test(key)))
  return Object.fromEntries(
    observed
      .filter(([key]) => !(isCoded && key === 'response content-length'))
      .map(([key, value]) => [key, value.replace(/^_[0-9a-f]{5}=[0-9a-f]{16};/, '_NAME=VALUE;')]),
  )
}

for (const proxy of [traefik, meshd]) {
  await eventually(async () => assert.equal((await observe(proxy, 'c0', {}))['task url'], '/'))
}

for (const [at, { name, requests }] of requestCases.entries()) {
  test(name, async () => {
    const actual = []
    for (const request of requests) {
      const theirs = await observe(traefik, `c${at}`, request)
      const ours = await observe(meshd, `c${at}`, request)
      const keys = Object.keys({ ...theirs, ...ours }).filter((key) => theirs[key] !== ours[key])
      const differences = keys.map((key) => [key, [theirs[key], ours[key]]] as const)
      const status = Number(ours['response status'])
      actual.push({ ...request, status, differences: Object.fromEntries(differences) })
    }
    const expected = requests.map((request) => ({ status: 200, differences: {}, ...request }))
    assert.deepEqual(actual, expected)
  })
}
