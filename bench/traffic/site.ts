// The site behind both proxies: its files, and the servers that deliver them.
import { hash, randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { startNginx, temporaryPaths } from '../ingress/nginx.ts'
import type { Sandbox } from '../ingress/sandbox.ts'

/** The size of each file. */
export const fileBytes = {
  call: 105,
  small: 1000,
  'api.json': 3000,
  'icon.jpg': 10_000,
  'page.html': 30_000,
  'photo.jpg': 100_000,
  'app.js': 500_000,
  big: 25_000_000,
} as const
export type SiteFile = keyof typeof fileBytes

/** The files of a running site. */
export interface SiteContent {
  readonly folder: string
  readonly files: Readonly<Record<SiteFile, Buffer>>
}

export const webServer = '127.0.57.9:9000'
export const uploadServer = '127.0.57.9:9002'
export const grpcServer = '127.0.57.9:9003'
/** The user whom the login server reports. */
export const loginUser = 'ann'

/** nginx replaces this start of a page or of JSON by a random id, and then sends the body in chunks. */
const placeholder = 'X'.repeat(32)

/** The number of bytes at the start of a file that differ in each response. */
export const varyingBytes = (file: SiteFile): number =>
  file === 'page.html' || file === 'api.json' ? placeholder.length : 0

/**
 * Starts the servers. The web server is also a login server, and its `X-Seen-*` fields show what a
 * login added to the request.
 */
export function startSite(sandbox: Sandbox): SiteContent {
  const folder = sandbox.makeFolder('www')
  const files = generateFiles()
  for (const [name, body] of Object.entries(files)) sandbox.write(`www/${name}`, body)

  const settings = `worker_processes 1;
events { worker_connections 4000; }
http {
  access_log off; sendfile on; keepalive_requests 1000000000; keepalive_timeout 1h;
  ${temporaryPaths(sandbox, 'site')}
  types { text/html html; text/javascript js; application/json json; image/jpeg jpg; }
  server {
    listen ${webServer}; root ${folder};
    sub_filter ${placeholder} $request_id; sub_filter_types application/json;
    add_header X-Seen-User $http_x_user; add_header X-Seen-Date $http_date;
    location = /auth { add_header X-User ${loginUser}; return 200; }
  }
}
`
  startNginx(sandbox, 'site', settings)
  sandbox.start(process.execPath, [join(import.meta.dirname, 'upload-server.ts'), uploadServer])
  sandbox.start(process.execPath, [join(import.meta.dirname, 'grpc-server.ts'), grpcServer])
  return { folder, files }
}

const idOf = (seed: string | number): string => hash('md5', String(seed)).slice(0, 8)

const cutTo = (file: SiteFile, text: string): Buffer =>
  Buffer.from(text).subarray(0, fileBytes[file])

/** The text is the same in every run, and shrinks to about a quarter. Random bytes stand for images. */
function generateFiles(): SiteContent['files'] {
  const script = readBundledScript()
  const words = script.match(/\b[a-z]{3,12}\b/g) ?? []
  const wordOf = (seed: string): string => words[parseInt(idOf(seed), 16) % words.length] ?? ''
  const phrase = (seed: number, length: number): string =>
    Array.from({ length }, (_, at) => wordOf(`${seed},${at}`)).join(' ')

  const products = Array.from({ length: 40 }, (_, at) => ({
    id: idOf(at),
    name: phrase(at, 5),
    price: at * 37,
  }))
  const cards = Array.from({ length: 99 }, (_, at) => {
    const image = `<img loading="lazy" src="/media/${idOf(-at)}.webp" alt="${phrase(at, 3)}">`
    const link = `<a href="/item/${idOf(at)}">${image}</a>`
    return `<li class="card col-${at % 4}">${link}<p class="card-text">${phrase(at, 30)}</p></li>\n`
  })

  return {
    // A gRPC message begins with a flag for compression, and its length in four bytes.
    call: cutTo('call', `\0\0\0\0${String.fromCharCode(fileBytes.call - 5)}${phrase(0, 50)}`),
    small: cutTo('small', phrase(0, 300)),
    'api.json': cutTo('api.json', placeholder + JSON.stringify(products)),
    'page.html': cutTo('page.html', placeholder + cards.join('')),
    'app.js': cutTo('app.js', script.replaceAll(/\n\s*/g, '')),
    'icon.jpg': randomBytes(fileBytes['icon.jpg']),
    'photo.jpg': randomBytes(fileBytes['photo.jpg']),
    big: randomBytes(fileBytes.big),
  }
}

/** Returns a real bundle of JavaScript: the HTTP client that is built into Node. */
function readBundledScript(): string {
  const internals = process as unknown as { binding(name: 'natives'): Record<string, string> }
  const script = internals.binding('natives')['internal/deps/undici/undici']
  if (script === undefined) throw new Error('this Node does not contain the source of undici')
  return script
}
