// Needs Debian's `nghttp2-client`. curl, nghttp and h2load talk to one node, whose tasks run on another.
import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer as createHttp1Server, type RequestListener } from 'node:http'
import { createSecureServer, createServer as createHttp2Server } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { testCertificate, testCredentials } from '#test/src/ingress/entry-point/test-certificate.ts'
import { buildEdgeTable, httpRoute } from '#test/src/ingress/router/edge-table.ts'
import { TestNode } from '#test/src/ingress/test-node.ts'
import { endpointOf, taskAt } from '#test/src/ingress/test-routes.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { waitForTunnels } from '#test/src/ingress/two-nodes.ts'
import { runProgram } from '#test/support/daemon.ts'

const upload = randomBytes(1_500_000).toString('hex')

const respond: RequestListener = (request, response) => {
  if (request.url === '/echo') return void request.pipe(response)
  void request.toArray().then((chunks: Buffer[]) => {
    response.end(`${request.httpVersion} ${hash('sha1', Buffer.concat(chunks))}`)
  })
}

const { chainPem: cert, keyPem: key } = testCertificate('task', 'site')
const servers = {
  http: () => createHttp1Server(respond),
  h2c: () => createHttp2Server(respond as () => void),
  https: () => createSecureServer({ cert, key }, respond as () => void),
}

async function run(program: string, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await runProgram(program, args, { timeoutMs: 180_000 })
  assert.equal(code, 0, stderr)
  return stdout
}

for (const scheme of ['http', 'h2c', 'https'] as const) {
  test(`serves curl, nghttp and h2load from a remote ${scheme} task`, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'http2-peers-'))
    const file = join(directory, 'upload')
    writeFileSync(file, upload)
    const cluster = new TestCluster()
    const port = await freePort()
    const dataPathPort = await freePort()
    const first = new TestNode(await cluster.member(), {
      address: '127.0.50.81',
      port: dataPathPort,
    })
    const second = new TestNode(await cluster.member(), {
      address: '127.0.50.82',
      port: dataPathPort,
    })
    const server = servers[scheme]().listen(0, '127.0.0.1')
    t.after(() => {
      first.worker.stop()
      second.worker.stop()
      server.close()
      rmSync(directory, { recursive: true })
    })
    await once(server, 'listening')
    const localTasks = [taskAt('a', `127.0.0.1:${(server.address() as AddressInfo).port}`)]
    second.route({ port, localTasks, peers: [first.peer] })
    const table = buildEdgeTable(first.id, {
      entryPoints: [{ name: 'web', protocol: 'tcp', port }],
      http: [httpRoute('*', 'site'), httpRoute('*', 'site', { name: 'tls', isTls: true })],
      upstreams: { site: { tasks: {}, scheme, endpoints: [endpointOf('a', second.id)] } },
    })
    first.worker.receive({ kind: 'edge-credentials', version: 1, credentials: testCredentials() })
    first.worker.receive({ kind: 'routes', table: { ...table, peers: [second.peer] } })
    first.listen([{ protocol: 'tcp', host: first.address, port }])
    await waitForTunnels({ first, second })

    const expected = `${scheme === 'http' ? '1.1' : '2.0'} ${hash('sha1', upload)}`
    for (const url of [`https://${first.address}:${port}`, `http://${first.address}:${port}`]) {
      const curl = ['-sSk', '--http2-prior-knowledge', '-w', ' %{http_version}', '-T', file]
      assert.equal(await run('curl', ...curl, `${url}/sum`), `${expected} 2`)
      // Small windows, padding, trailers and no dynamic table.
      const nghttp = ['-w14', '-W15', '-b100', '-c0', '--trailer=x-a: b', '--no-content-length']
      assert.ok((await run('nghttp', ...nghttp, '-d', file, `${url}/echo`)) === upload)
      assert.match(await run('h2load', '-n2000', '-c8', '-m50', url), / 2000 2xx/)
      assert.match(
        await run('h2load', '-n8', '-c2', '-m4', '-d', file, `${url}/echo`),
        / 8 succeeded.* 8 2xx.*\(24000000\) data/s,
      )
    }
  })
}
