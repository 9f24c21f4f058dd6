// The site of `server.py`, and its visitors, who reach it over HTTPS through the edge.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { Agent, request, type IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { connect } from 'node:tls'
import { Ledger, queryServer, type SqlSession } from '#test/support/volumes/ledger.ts'
import type { ExampleCopy } from './example-cluster.ts'

export const siteHost = 'shop.a.test'
const visitorTimeoutMs = 3000

/** The site's stack file, without its database. The database's image has Python and both drivers. */
const siteFile = `
services:
  web:
    image: postgres-ha
    command: [python3, /server.py]
    init: true
    configs: [{ source: server, target: /server.py }]
    deploy:
      labels: { mesh.route: '${siteHost}:8000' }
configs:
  server: { file: server.py }
`

/** Writes `site.yaml` and the site's program into a user's folder. */
export function writeSite(folder: ExampleCopy): void {
  folder.write('site.yaml', siteFile)
  folder.write('server.py', readFileSync(join(import.meta.dirname, 'server.py'), 'utf8'))
}

/** Returns the address for a visitor's next connection. */
type FindSite = () => string | Promise<string>

/** Runs a statement through the site, and repeats it until the site confirms it. */
export const querySite = (findSite: FindSite, sql: string): Promise<string[]> =>
  queryServer(() => dial(findSite), sql, openSession)

/** Starts a visitor who writes all the time. */
export async function startVisitor(findSite: FindSite, firstId = 1): Promise<Ledger> {
  await querySite(findSite, 'create table if not exists ledger (id int primary key)')
  return new Ledger([() => dial(findSite)], firstId, openSession)
}

async function dial(findSite: FindSite): Promise<Socket> {
  const host = await findSite()
  const socket = connect({ host, port: 443, servername: siteHost, rejectUnauthorized: false })
  socket.setTimeout(visitorTimeoutMs, () => socket.destroy(new Error('the site is silent')))
  await once(socket, 'secureConnect')
  return socket
}

function openSession(socket: Socket): SqlSession {
  const agent = new Agent({ keepAlive: true })
  agent.createConnection = () => socket
  return {
    async query(sql) {
      assert.ok(socket.writable, 'the connection was closed')
      const signal = AbortSignal.timeout(visitorTimeoutMs)
      const outgoing = request({ agent, host: siteHost, method: 'POST', signal }).end(sql)
      // An error after the headers also ends the body, and is reported there.
      outgoing.on('error', () => {})
      const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
      const body = await text(response)
      assert.equal(response.statusCode, 200, body)
      return JSON.parse(body) as string[]
    },
    [Symbol.dispose]: () => void socket.destroy(),
  }
}
