import { randomBytes } from 'node:crypto'
import type { Topology } from './haproxy.ts'
import { peerPrograms } from './programs.ts'
import { ports, type ProxyUnderTest } from './proxy-under-test.ts'
import { bytesOf } from './rows.ts'
import type { Sandbox } from './sandbox.ts'

const backendHost = '127.0.57.9'
const proxyHost = '127.0.57.5'
/** Per worker. One worker may get all 8,000 clients, each with a backend connection. */
const maxConnections = 18_000

/** The backend answers `/echo` with the target, and a `name: value` line for each of these. */
export const echoedFields = [
  'forwarded',
  'x-forwarded-for',
  'x-forwarded-host',
  'x-forwarded-port',
  'x-forwarded-prefix',
  'x-forwarded-proto',
  'x-forwarded-server',
  'x-original-forwarded-for',
  'x-real-ip',
  'x-request-id',
]

const echoLine = (name: string): string => `\\n${name}: $http_${name.replaceAll('-', '_')}`

/**
 * Starts the nginx that serves the files behind every proxy, and returns its `host:port`. Its CPU
 * time is not counted.
 */
export function startBackend(sandbox: Sandbox): string {
  sandbox.write('small', randomBytes(bytesOf.small))
  sandbox.write('bulk', randomBytes(bytesOf.bulk))
  startNginx(
    sandbox,
    'backend',
    `worker_processes 1;
events { worker_connections ${maxConnections}; multi_accept on; }
http {
  access_log off; sendfile on; keepalive_requests 1000000000;
  open_file_cache max=10;
  ${temporaryPaths(sandbox, 'backend')}
  server { listen ${backendHost}:8080 backlog=4096; root ${sandbox.folder};
    location = /count { stub_status; }
    location /echo { return 200 "$request_uri${echoedFields.map(echoLine).join('')}"; } }
}
`,
  )
  return `${backendHost}:8080`
}

export interface BackendCounters {
  readonly connections: number
  readonly requests: number
}

/** Reads the backend's totals from `stub_status`. They include this request. */
export async function readBackendCounters(backend: string): Promise<BackendCounters> {
  const response = await fetch(`http://${backend}/count`, { signal: AbortSignal.timeout(10_000) })
  const [, connections, requests] =
    /^ (\d+) (\d+) (\d+)/m.exec(await response.text())?.slice(1) ?? []
  return { connections: Number(connections), requests: Number(requests) }
}

export function startNginxProxy(
  sandbox: Sandbox,
  { backend }: Topology,
): ProxyUnderTest & { readonly main: number } {
  const tcp = `${proxyHost}:${ports.tcp}`
  const http = `${proxyHost}:${ports.http}`
  const settings = `worker_processes auto;
load_module ${peerPrograms.streamModule};
events { worker_connections ${maxConnections}; }
stream { server { listen ${tcp}; proxy_pass ${backend}; } }
http {
  access_log off;
  ${temporaryPaths(sandbox, 'proxy')}
  upstream backend { server ${backend}; keepalive 64; }
  server {
    listen ${http};
    location / {
      proxy_pass http://backend;
      proxy_http_version 1.1;
      proxy_set_header Connection "";
      proxy_set_header Host $http_host;
      proxy_set_header X-Forwarded-For $remote_addr;
      proxy_set_header X-Forwarded-Proto http;
    }
  }
}
`
  const main = startNginx(sandbox, 'proxy', settings, peerPrograms.nginx)
  return { name: 'nginx', main, pids: [main], addresses: { tcp, http }, settings }
}

export function startNginx(
  sandbox: Sandbox,
  name: string,
  settings: string,
  program = 'nginx',
): number {
  const pidPath = `${sandbox.folder}/${name}.pid`
  const text = `daemon off;\npid ${pidPath};\nerror_log stderr error;\n${settings}`
  const path = sandbox.write(`${name}.conf`, text)
  return sandbox.start(program, ['-p', sandbox.folder, '-e', 'stderr', '-c', path])
}

export const temporaryPaths = (sandbox: Sandbox, name: string): string =>
  ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
    .map((kind) => `${kind}_temp_path ${sandbox.folder}/${name}-${kind};`)
    .join(' ')
