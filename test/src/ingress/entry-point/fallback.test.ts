import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:http2'
import type { Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import { buildEdgeTable } from '../router/edge-table.ts'
import { readAll } from '../test-tasks.ts'
import { EntryFixture, labelOf } from './entry-fixture.ts'
import { hostRoute, tcpRoute } from './entry-table.ts'
import { testCertificate, testCredentials } from './test-certificate.ts'

const replyWith = (body: string) => (socket: Socket) =>
  void socket.once('data', () =>
    socket.end(
      `HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
    ),
  )

async function get(socket: Socket, host: string, path = '/'): Promise<string> {
  socket.write(`GET ${path} HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n\r\n`)
  return String(await readAll(socket))
}

/** The edge has routes for all hosts, but only `a.test` has moved. */
async function open(t: TestContext) {
  const edge = await EntryFixture.open(t)
  edge.setCredentials(testCredentials(testCertificate('edge', '*.test')))
  const table = {
    http: [hostRoute('*', 'web'), hostRoute('*', 'web', false)],
    fallback: {
      cleartext: hostRoute('old', 'old', false),
      tls: tcpRoute('*', 'passthrough', 'tls'),
    },
    tasks: {
      web: await edge.tasks.serve(replyWith('new')),
      old: await edge.tasks.serve(replyWith('old')),
      tls: await edge.tlsTask(testCertificate('traefik', 'b.test'), replyWith('old')),
    },
  }
  await edge.route({ ...table, ownHosts: ['a.test'] })
  return { edge, table }
}

test("the fallback gets the hosts that have not moved, and every challenge that is not the edge's", async (t) => {
  const { edge } = await open(t)
  assert.match(await get(edge.plain(), 'A.test:80'), /new$/)
  assert.match(await get(edge.plain(), 'b.test'), /old$/)
  assert.match(await get(await edge.tls('a.test'), 'a.test'), /new$/)
  assert.match(await get(await edge.tls('b.test'), 'b.test'), /old$/)
  assert.match(await get(await edge.tls('a.test'), 'b.test'), /^HTTP\/1.1 421/)
  assert.match(await get(edge.plain(), 'a.test', '/.well-known/acme-challenge/x'), /old$/)
  assert.equal(labelOf(await edge.tls('a.test', { ALPNProtocols: ['acme-tls/1'] })), 'traefik')
})

test('the connections of a host that returns to the fallback end gracefully', async (t) => {
  const { edge, table } = await open(t)
  const idle = await edge.tls('a.test')
  const busy = await edge.tls('a.test')
  busy.write('GET / HTTP/1.1\r\n')
  const socket = await edge.tls('a.test', { ALPNProtocols: ['h2'] })
  const goAway = once(
    connect('https://a.test', { createConnection: () => socket }).on('error', () => {}),
    'goaway',
  )
  await edge.route({ ...table, ownHosts: [] })
  assert.equal((await goAway)[0], 0)
  assert.equal(String(await readAll(idle)), '')
  busy.write('Host: a.test\r\n\r\n')
  assert.match(String(await readAll(busy)), /Connection: close\r\n[^]*new$/i)
})

test('a connection ends when its port returns to Traefik, instead of getting 404 for ever', async (t) => {
  const { edge } = await open(t)
  const kept = edge.plain()
  kept.write('GET / HTTP/1.1\r\nHost: a.test\r\n\r\n')
  await once(kept, 'data')
  const table = buildEdgeTable(edge.node.id, { entryPoints: [], upstreams: {} })
  edge.node.worker.receive({ kind: 'routes', table })
  await once(kept, 'end', { signal: AbortSignal.timeout(30_000) })
})
