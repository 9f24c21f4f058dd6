// Tasks and requests for the cases of `label-cases.ts`.
import { once } from 'node:events'
import { createServer, get as httpGet, type IncomingMessage, type Server } from 'node:http'
import { get as httpsGet } from 'node:https'

/** Where a proxy listens. */
export interface ProxyAddress {
  readonly host: string
  readonly web: number
  readonly websecure: number
}

/** Starts a task that reports its name and the request in the response field `X-Seen`. */
export async function startEchoTask(name: string, host: string, port: number): Promise<Server> {
  const server = createServer(({ url, headers }, response) => {
    response.setHeader('X-Seen', JSON.stringify({ ...headers, url, name }))
    response.setHeader('Content-Type', 'text/plain')
    response.end('a body that is worth compressing\n'.repeat(10))
  })
  await once(server.listen(port, host), 'listening')
  return server
}

/** Requests `url`, without normalizing it, and returns the `Outcome` as text. */
export async function probe(
  proxy: ProxyAddress,
  url: string,
  shows: readonly string[] = [],
): Promise<string> {
  const [, scheme, authority, path] = /^(\w+):\/\/([^/]+)(.*)$/.exec(url) ?? []
  const headers = { host: authority, 'x-probe': 'yes', 'accept-encoding': 'gzip', origin: 'null' }
  const options = { host: proxy.host, path, headers, agent: false } as const
  const outgoing =
    scheme === 'https'
      ? httpsGet({ ...options, port: proxy.websecure, rejectUnauthorized: false })
      : httpGet({ ...options, port: proxy.web })
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
  await once(response.resume(), 'end')
  const seen = JSON.parse(String(response.headers['x-seen'] ?? '{}')) as Record<string, string>
  const values = shows.map(
    (name) => (name.startsWith('>') ? seen[name.slice(1)] : response.headers[name]) ?? '-',
  )
  return [seen['name'] ?? response.statusCode, ...values].join(' ')
}
