import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { eventually } from '#test/support/eventually.ts'
import { addressOf, clients, getOnce, startEdge } from './client-certificate-cases.ts'
import type { EntryFixture } from './entry-fixture.ts'
import { hostRoute } from './entry-table.ts'
import { testCertificate } from './test-certificate.ts'

/** Waits until the worker has reported exactly these errors, in any order. */
const expectErrors = ({ node }: EntryFixture, expected: readonly string[]) =>
  eventually(() => {
    node.worker.reportCounters()
    const rows = node.messages.flatMap((it) => (it.kind === 'counters' && it.counts.errors) || [])
    const lines = rows.map(
      (it) => `${it.Status} ${it.Target} ${it.Code ?? it.Reason} [${it.Detail}]`,
    )
    assert.deepEqual(new Set(lines), new Set(expected))
  })

test('a refused handshake has a reason, and a refused certificate is logged once with its subject', async (t) => {
  const edge = await startEdge(t)
  for (const client of [clients.bob, clients.expired, clients.expired, clients.none]) {
    await getOnce(addressOf(edge), 'strict.test', client)
  }
  await getOnce(addressOf(edge), 'modern.test', { maxVersion: 'TLSv1.2' })
  await assert.rejects(edge.tls('open.test', { ALPNProtocols: ['imap'] }))
  await expectErrors(edge, [
    'TLS strict.test certificate has expired ["CN=expired"]',
    'TLS strict.test peer did not return a certificate []',
    'TLS modern.test unsupported protocol []',
    'TLS open.test the client offers no HTTP protocol []',
  ])
  const logged = edge.node.messages.flatMap((it) =>
    it.kind === 'warning' ? [it.fields['subject']] : [],
  )
  assert.deepEqual(logged, ['"CN=expired"'])
})

test('an error response has a reason, which tells the edge from the application', async (t) => {
  const edge = await startEdge(t)
  const proxy = addressOf(edge)
  for (const host of ['open.test', 'login.test', 'unknown.test']) await getOnce(proxy, host)
  const plain = edge.plain()
  plain.write('GET /token HTTP/1.1\r\nHost: open.test\r\n\r\n')
  await once(plain, 'data')
  const app = await edge.tasks.serve((socket) =>
    socket.once('data', () => socket.end('HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n')),
  )
  const http = [hostRoute('app.test', 'app'), hostRoute('deaf.test', 'deaf')]
  await edge.route({ http, tasks: { app, deaf: '127.0.0.1:1' } })
  for (const host of ['deaf.test', 'app.test']) await getOnce(proxy, host)
  await expectErrors(edge, [
    '401 https://login.test a valid user name and password are required [route login@file]',
    '404 https://unknown.test no-route []',
    '404 http://open.test no-route [route open@file serves HTTPS on main]',
    '502 deaf:80 no task accepts a connection [connect: refused]',
    '503 app:80 from-task []',
  ])
})

test("the reason names a login server that is down, and a task's untrusted certificate", async (t) => {
  const http = {
    routers: {
      a: { rule: 'Host(`a.test`)', tls: {}, middlewares: ['sso'], service: 'noop@internal' },
    },
    middlewares: { sso: { forwardAuth: { address: 'http://127.0.0.1:1/?key=secret' } } },
  }
  const edge = await startEdge(t, { http })
  await getOnce(addressOf(edge), 'a.test')
  await edge.route({
    http: [hostRoute('b.test', 'app')],
    tasks: { app: await edge.tlsTask(testCertificate('app', 'app'), () => {}) },
    upstream: { scheme: 'https', verification: {} },
  })
  await getOnce(addressOf(edge), 'b.test')
  await expectErrors(edge, [
    '500 https://a.test a middleware of this route has failed [route a@file: forwardauth to 127.0.0.1:1 failed: connect: refused]',
    '502 app:80 no task accepts a connection [connect: TLS: self-signed certificate]',
  ])
})
