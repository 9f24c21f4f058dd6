// The real servers behind both proxies. Each responds with a report of the request: the lines
// `method M`, `target T` and `body LENGTH SHA1`, and `Name: value` for each field. The request field
// X-Reply selects a kind of response; see `replies` in `request-traits.ts`.
import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, copyFileSync, globSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createHttp2Server } from 'node:http2'
import { createServer as createTcpServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { after } from 'node:test'
import { taskPort } from '#test/src/model/edge/label-cases.ts'
import { unusualResponses } from './unusual-responses.ts'

/** By the name of the service. `h2c` is the Node application over HTTP/2. */
export const addresses = {
  php: '127.0.79.1',
  wsgi: '127.0.79.2',
  nginx: '127.0.79.3',
  node: '127.0.79.4',
  h2c: '127.0.79.5',
  raw: '127.0.79.6',
} as const

/** Starts all servers, until the file's tests end. The programs listen shortly afterwards. */
export async function startServers(): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'applications-'))
  // The workers of Apache and nginx are not root.
  chmodSync(dir, 0o755)
  for (const file of ['report.php', 'report.py']) {
    copyFileSync(join(import.meta.dirname, file), join(dir, file))
  }
  writeFileSync(join(dir, 'file.txt'), '0123456789'.repeat(20_000))
  writeFileSync(join(dir, 'apache.conf'), apacheConfig(dir))
  writeFileSync(join(dir, 'nginx.conf'), nginxConfig(dir))
  await run('apache2', ['-f', join(dir, 'apache.conf'), '-DFOREGROUND'])
  await run('nginx', ['-c', join(dir, 'nginx.conf'), '-e', 'stderr'])
  const bind = `--bind=${addresses.wsgi}:${taskPort}`
  await run('gunicorn', [bind, `--chdir=${dir}`, '--log-level=error', 'report'])
  await listen(createServer(report).on('upgrade', acceptUpgrade), addresses.node)
  const http2 = createHttp2Server((request, response) =>
    report(request as never, response as never),
  )
  await listen(http2, addresses.h2c)
  await listen(createTcpServer(respondUnusually), addresses.raw)
  after(() => rmSync(dir, { recursive: true }))
}

/** The program gets a process group of its own, because Apache signals its group when it stops. */
async function run(program: string, args: readonly string[]): Promise<void> {
  const child = spawn(program, args, { stdio: ['ignore', 'ignore', 'inherit'], detached: true })
  await once(child, 'spawn')
  after(() => void process.kill(-Number(child.pid), 'SIGKILL'))
}

async function listen(server: Server, host: string): Promise<void> {
  const sockets = new Set<Socket>()
  server.on('connection', (socket) => sockets.add(socket.on('error', () => {})))
  await once(server.listen(taskPort, host), 'listening')
  after(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
}

const modules = '/usr/lib/apache2/modules'

const apacheConfig = (dir: string): string => `
ServerName php.test
ServerRoot ${dir}
DocumentRoot ${dir}
PidFile apache.pid
ErrorLog apache.log
Listen ${addresses.php}:${taskPort}
User www-data
Group www-data
${['mpm_prefork', 'authz_core', 'alias'].map((name) => `LoadModule ${name}_module ${modules}/mod_${name}.so`).join('\n')}
LoadModule php_module ${globSync(`${modules}/libphp*.so`)[0]}
AllowEncodedSlashes On
MaxRanges none
AliasMatch ^ ${dir}/report.php
SetHandler application/x-httpd-php
`

/** nginx has no variable for all fields, so it reports a few. It also serves a file with ranges. */
const nginxConfig = (dir: string): string => `
daemon off;
pid ${dir}/nginx.pid;
events {}
http {
  access_log off;
  default_type text/plain;
  ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${dir}/${name};`).join(' ')}
  server {
    listen ${addresses.nginx}:${taskPort};
    root ${dir};
    location / {
      if ($http_x_reply = large) { rewrite ^ /file.txt break; }
      if ($http_x_reply = redirect) { return 302 /elsewhere; }
      if ($http_x_reply = empty) { return 204; }
      if ($http_x_reply = trailers) { add_trailer x-sum 1; }
      return 200 "method $request_method\\ntarget $request_uri\\nHost: $http_host\\ncookies $http_cookie\\n";
    }
  }
}`

const statuses: Readonly<Record<string, number>> = {
  reason: 404,
  redirect: 302,
  empty: 204,
  'not modified': 304,
}

const linesOf = (raw: readonly string[], prefix = ''): string[] =>
  raw.flatMap((name, at) =>
    at % 2 === 0 && !name.startsWith(':') ? `${prefix}${name}: ${raw[at + 1]}` : [],
  )

function report(request: IncomingMessage, response: ServerResponse): void {
  const reply = String(request.headers['x-reply'])
  const isHttp1 = request.httpVersionMajor === 1
  const respond = (body: Buffer): void => {
    const text = [
      `method ${request.method}`,
      `target ${request.url}`,
      `body ${body.length} ${createHash('sha1').update(body).digest('hex')}`,
      ...linesOf(request.rawHeaders),
      ...linesOf(request.rawTrailers, 'trailer-'),
      reply === 'large' ? 'x'.repeat(200_000) : '',
    ].join('\n')
    // After an interim response, Traefik guesses a type. See
    // `test/findings/traefik-guesses-type-after-early-hints.sh`.
    if (reply === 'early hints') response.writeEarlyHints({ link: '</a.css>; rel=preload' })
    response.statusCode = statuses[reply] ?? 200
    response.setHeader('content-type', 'text/plain')
    if (reply === 'reason' && isHttp1) response.statusMessage = 'No Such Page'
    if (reply === 'redirect') response.setHeader('location', '/elsewhere')
    if (reply === 'names') {
      response.setHeader('ETag', '"1"')
      response.setHeader('x-lower_case', '1')
      response.setHeader('set-cookie', ['a=1', 'b=2'])
    }
    const hasBody = request.method !== 'HEAD' && ![204, 304].includes(response.statusCode)
    if (!hasBody) return void response.end()
    if (reply === 'trailers') response.setHeader('trailer', 'X-Sum')
    if (reply.endsWith('trailers')) response.addTrailers({ 'x-sum': '1' })
    if (reply !== 'stream' && !reply.endsWith('trailers')) return void response.end(text, 'latin1')
    response.write(text, 'latin1')
    response.end()
  }
  buffer(request).then(respond, () => {})
}

function acceptUpgrade({ rawHeaders }: IncomingMessage, socket: Socket): void {
  const seen = linesOf(rawHeaders).filter((line) => /^sec-/i.test(line))
  const fields = ['connection: upgrade', 'upgrade: websocket', 'Sec-WebSocket-Accept: a']
  socket.end(
    ['HTTP/1.1 101 Switching Protocols', ...fields, `X-Seen: ${seen.join()}`, '\r\n'].join('\r\n'),
  )
}

/** The last segment of the path is an index of `unusualResponses`. */
function respondUnusually(socket: Socket): void {
  socket.on('data', (request) => {
    const index = Number(/ \/(\d*)/.exec(String(request))?.[1])
    socket.end(Object.values(unusualResponses)[index] ?? '', 'latin1')
  })
}
