// Needs Debian's `chromium`.
import assert from 'node:assert/strict'
import { hash, X509Certificate } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Duplex } from 'node:stream'
import { EntryFixture } from '#test/src/ingress/entry-point/entry-fixture.ts'
import { hostRoute } from '#test/src/ingress/entry-point/entry-table.ts'
import { testCertificate, testCredentials } from '#test/src/ingress/entry-point/test-certificate.ts'
import { runProgram } from '#test/support/daemon.ts'

const certificate = testCertificate('site', 'a.test')
const largeBytes = 5_000_000

/** The image is answered only after the report, so that the page stays open until then. */
const page = `<img src="/wait"><script type="module">
const size = async (response) => (await (await response).arrayBuffer()).byteLength
const first = (source) => new Promise((resolve) => (source.onmessage = ({ data }) => resolve(data)))
const report = {
  protocol: performance.getEntriesByType('navigation')[0].nextHopProtocol,
  parallel: (await Promise.all(Array.from({ length: 200 }, (_, n) => fetch('/' + n)))).every((each) => each.ok),
  download: await size(fetch('/large')),
  upload: await size(fetch('/echo', { method: 'POST', body: new Uint8Array(${largeBytes}) })),
  event: await first(new EventSource('/events')),
  webSocket: await first(new WebSocket('wss://' + location.host + '/socket')),
}
await fetch('/report?' + encodeURIComponent(JSON.stringify(report)))
</script>`

function respond(request: IncomingMessage, response: ServerResponse): void {
  if (request.url === '/') response.setHeader('Content-Type', 'text/html').end(page)
  else if (request.url === '/large') response.end(Buffer.alloc(largeBytes))
  else if (request.url === '/echo') {
    void request.toArray().then((chunks: Buffer[]) => response.end(Buffer.concat(chunks)))
  } else if (request.url === '/events') {
    response.setHeader('Content-Type', 'text/event-stream').write('data: event\n\n')
  } else response.end('ok')
}

/** Accepts a WebSocket (RFC 6455 §4.2.2), and sends one text frame. */
function acceptWebSocket({ headers }: IncomingMessage, socket: Duplex): void {
  const key = `${headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`
  const accept = `Sec-WebSocket-Accept: ${hash('sha1', key, 'base64')}`
  const head = `HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n${accept}\r\n\r\n`
  socket.write(`${head}\x81\x05frame`, 'latin1')
}

test('Chromium loads a site over HTTP/2, with events and a WebSocket', async (t) => {
  const report = Promise.withResolvers<string>()
  const server = createServer((request, response) => {
    const [path, query = ''] = (request.url ?? '').split('?')
    if (path === '/report') report.resolve(decodeURIComponent(query))
    if (path === '/wait') void report.promise.then(() => response.end())
    else respond(request, response)
  }).on('upgrade', acceptWebSocket)
  const edge = await EntryFixture.open(t)
  const tasks = { site: await edge.tasks.serve((socket) => server.emit('connection', socket)) }
  edge.setCredentials(testCredentials(certificate))
  await edge.route({ http: [hostRoute('a.test', 'site')], tasks })
  const profile = mkdtempSync(join(tmpdir(), 'meshd-chromium-'))
  t.after(() => rmSync(profile, { recursive: true, force: true, maxRetries: 5 }))
  const { publicKey } = new X509Certificate(certificate.chainPem)
  const pin = hash('sha256', publicKey.export({ type: 'spki', format: 'der' }), 'base64')
  const flags = [
    ...['--headless', '--no-sandbox', '--disable-gpu', '--no-proxy-server', '--dump-dom'],
    `--user-data-dir=${profile}`,
    `--host-resolver-rules=MAP a.test ${edge.node.address}, MAP * ~NOTFOUND`,
    `--ignore-certificate-errors-spki-list=${pin}`,
  ]
  const url = `https://a.test:${edge.port}/`
  const { code, stderr } = await runProgram('chromium', [...flags, url], { timeoutMs: 120_000 })
  assert.equal(code, 0, stderr)
  report.resolve('null')
  assert.deepEqual(JSON.parse(await report.promise), {
    protocol: 'h2',
    parallel: true,
    download: largeBytes,
    upload: largeBytes,
    event: 'event',
    webSocket: 'frame',
  })
})
