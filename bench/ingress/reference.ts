import { join } from 'node:path'
import { ports, type ProxyUnderTest } from './proxy-under-test.ts'
import type { PeerName } from './programs.ts'
import type { Sandbox } from './sandbox.ts'

const caddyHost = '127.0.57.8'
const packageHost = '127.0.57.10'

/**
 * Starts Caddy and the `http-proxy` package. They serve HTTP only, and are shown for orientation:
 * no target refers to them.
 */
export function startReferences(
  sandbox: Sandbox,
  backend: string,
  peers: readonly PeerName[],
): ProxyUnderTest[] {
  return [
    ...(peers.includes('caddy') ? [startCaddy(sandbox, backend)] : []),
    ...(peers.includes('http-proxy') ? [startHttpProxyPackage(sandbox, backend)] : []),
  ]
}

function startCaddy(sandbox: Sandbox, backend: string): ProxyUnderTest {
  const http = `${caddyHost}:${ports.http}`
  const proxy = { handler: 'reverse_proxy', upstreams: [{ dial: backend }] }
  const server = {
    listen: [http],
    automatic_https: { disable: true },
    routes: [{ handle: [proxy] }],
  }
  const settings = JSON.stringify({
    admin: { disabled: true, config: { persist: false } },
    logging: { logs: { default: { level: 'ERROR' } } },
    storage: { module: 'file_system', root: sandbox.folder },
    apps: { http: { servers: { server } } },
  })
  const pid = sandbox.start('caddy', ['run', '--config', sandbox.write('caddy.json', settings)])
  return { name: 'Caddy', pids: [pid], addresses: { http }, settings }
}

function startHttpProxyPackage(sandbox: Sandbox, backend: string): ProxyUnderTest {
  const http = `${packageHost}:${ports.http}`
  const script = join(import.meta.dirname, 'http-proxy-server.ts')
  const pid = sandbox.start(process.execPath, ['--no-deprecation', script, http, backend])
  return {
    name: 'http-proxy',
    pids: [pid],
    addresses: { http },
    settings: 'the npm package in one process, with a keep-alive agent',
    needsWarmUp: true,
  }
}
