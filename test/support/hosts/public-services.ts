// Stand-ins for Let's Encrypt and ntfy.sh under their real names, so that documented commands run unchanged
// on hosts without a way out. Pebble and a real ntfy do the work.

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import * as http from 'node:http'
import * as https from 'node:https'
import { join } from 'node:path'
import { defaultDirectory } from '#model/edge/acme-settings.ts'
import { startChallengeServer, startPebble } from '../acme/programs.ts'
import { condaProgram } from '../conda-program.ts'
import { eventually } from '../eventually.ts'
import type { DebianHost, DebianLan } from './debian-hosts.ts'
import { runOnAll } from './host-cluster.ts'

const gateway = '198.18.61.254'
const ntfyPort = 18586
const directory = new URL(defaultDirectory)
const names = [directory.hostname, 'ntfy.sh']

/**
 * Starts both, and makes curl and every service that starts later trust them on all hosts.
 *
 * @param site - A DNS name, and the host at which it points.
 */
export async function startPublicServices(
  lan: DebianLan,
  site: { readonly name: string; readonly host: DebianHost },
  rejectedNoncePercent?: number,
): Promise<AsyncDisposable> {
  await using scope = new AsyncDisposableStack()
  const dns = scope.use(await startChallengeServer('127.0.0.1', site.host.address))
  const pebble = scope.use(
    await startPebble('127.0.0.1', dns.dnsServer, { http: 80, tls: 443 }, rejectedNoncePercent),
  )
  const listen = ['--listen-http', `127.0.0.1:${ntfyPort}`]
  const ntfy = spawn(await condaProgram('ntfy'), ['serve', ...listen], { stdio: 'ignore' })
  scope.defer(() => void ntfy.kill())
  await eventually(() => fetch(`http://127.0.0.1:${ntfyPort}/v1/health`))

  const keyPair = createKeyPair(lan.dir)
  const proxy = https.createServer(keyPair, forward).listen(443, gateway)
  scope.defer(() => proxy.close().closeAllConnections())
  await once(proxy, 'listening')

  writeFileSync(join(lan.share, 'roots.pem'), keyPair.cert + pebble.rootPem)
  await runOnAll(
    lan,
    `install -m 644 roots.pem /etc/roots.pem
    echo 'cacert = /etc/roots.pem' >/root/.curlrc
    systemctl set-environment NODE_EXTRA_CA_CERTS=/etc/roots.pem
    echo '${gateway} ${names.join(' ')}' >>/etc/hosts
    echo '${site.host.address} ${site.name}' >>/etc/hosts`,
  )
  return scope.move()
}

function createKeyPair(dir: string): { key: string; cert: string } {
  const keyFile = join(dir, 'public-services.key')
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=public'
  const alternatives = `subjectAltName=${names.map((name) => `DNS:${name}`).join(',')}`
  const args = [...request.split(' '), '-keyout', keyFile, '-addext', alternatives]
  const cert = execFileSync('openssl', args, { stdio: 'pipe', encoding: 'utf8' })
  return { key: readFileSync(keyFile, 'utf8'), cert }
}

/** Keeps the field `Host`, from which Pebble builds its URLs. */
function forward(request: http.IncomingMessage, response: http.ServerResponse): void {
  const { method, headers, url } = request
  const options = { host: '127.0.0.1', method, headers }
  const path = url === directory.pathname ? '/dir' : url
  const upstream =
    headers.host === directory.host
      ? https.request({ ...options, path, port: 14000, rejectUnauthorized: false })
      : http.request({ ...options, path: url, port: ntfyPort })
  upstream.on('error', () => response.destroy())
  upstream.on('response', (reply) =>
    reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers)),
  )
  request.pipe(upstream)
}
