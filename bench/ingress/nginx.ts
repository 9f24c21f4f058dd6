import { randomBytes } from 'node:crypto'
import { ports, type Contender } from './contender.ts'
import type { PairFacts } from './haproxy.ts'
import { streamModule } from './programs.ts'
import type { Stage } from './stage.ts'

export const bytesOf = { small: 1024, bulk: 16 * 1024 * 1024 } as const
export type File = keyof typeof bytesOf
const backendHost = '127.0.57.9'
const proxyHost = '127.0.57.5'
/** Of each worker: 8,000 clients, each with a connection to the backend, also when one has them all. */
const connectionsLimit = 18_000

/** What all of them proxy for: files out of memory, by sendfile. Its CPU counts for nobody. */
export function startBackend(stage: Stage): string {
  stage.write('small', randomBytes(bytesOf.small))
  stage.write('bulk', randomBytes(bytesOf.bulk))
  startNginx(
    stage,
    'backend',
    `worker_processes 1;
events { worker_connections ${connectionsLimit}; multi_accept on; }
http {
  access_log off; sendfile on; keepalive_requests 1000000000;
  open_file_cache max=10;
  ${temporaryPaths(stage, 'backend')}
  server { listen ${backendHost}:8080 backlog=4096; root ${stage.folder};
    location = /count { stub_status; } }
}
`,
  )
  return `${backendHost}:8080`
}

export interface Taken {
  readonly connections: number
  readonly requests: number
}

/** What the backend has taken so far, this question included. */
export async function takenBy(backend: string): Promise<Taken> {
  const response = await fetch(`http://${backend}/count`, { signal: AbortSignal.timeout(10_000) })
  const [, connections, requests] =
    /^ (\d+) (\d+) (\d+)/m.exec(await response.text())?.slice(1) ?? []
  return { connections: Number(connections), requests: Number(requests) }
}

export function startProxy(
  stage: Stage,
  { backend, morePorts }: PairFacts,
): Contender & { readonly main: number } {
  const tcp = `${proxyHost}:${ports.tcp}`
  const http = `${proxyHost}:${ports.http}`
  const more =
    morePorts.length === 0 ? '' : `listen ${proxyHost}:${morePorts[0]}-${morePorts.at(-1)};`
  const settings = `worker_processes auto;
load_module ${streamModule};
events { worker_connections ${connectionsLimit}; }
stream { server { listen ${tcp}; ${more} proxy_pass ${backend}; } }
http {
  access_log off;
  ${temporaryPaths(stage, 'proxy')}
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
  const main = startNginx(stage, 'proxy', settings)
  return { name: 'nginx', main, pids: [main], addresses: { tcp, http }, settings }
}

function startNginx(stage: Stage, name: string, settings: string): number {
  const pidPath = `${stage.folder}/${name}.pid`
  const text = `daemon off;\npid ${pidPath};\nerror_log stderr error;\n${settings}`
  const path = stage.write(`${name}.conf`, text)
  return stage.start('nginx', ['-p', stage.folder, '-e', 'stderr', '-c', path])
}

const temporaryPaths = (stage: Stage, name: string): string =>
  ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
    .map((kind) => `${kind}_temp_path ${stage.folder}/${name}-${kind};`)
    .join(' ')
