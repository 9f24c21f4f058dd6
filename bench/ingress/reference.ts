import { join } from 'node:path'
import { ports, type Contender } from './contender.ts'
import { isInstalled } from './programs.ts'
import type { Stage } from './stage.ts'

const caddyHost = '127.0.57.8'
const packageHost = '127.0.57.10'

/** Nobody whom we must beat: what people know, and what they write themselves. HTTP only. */
export function startReferences(stage: Stage, backend: string): Contender[] {
  const caddy = isInstalled('caddy') ? [startCaddy(stage, backend)] : []
  return [...caddy, startPackage(stage, backend)]
}

function startCaddy(stage: Stage, backend: string): Contender {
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
    storage: { module: 'file_system', root: stage.folder },
    apps: { http: { servers: { server } } },
  })
  const pid = stage.start('caddy', ['run', '--config', stage.write('caddy.json', settings)])
  return { name: 'Caddy', pids: [pid], addresses: { http }, settings }
}

function startPackage(stage: Stage, backend: string): Contender {
  const http = `${packageHost}:${ports.http}`
  const script = join(import.meta.dirname, 'http-proxy-server.ts')
  const pid = stage.start(process.execPath, ['--no-deprecation', script, http, backend])
  return {
    name: 'http-proxy',
    pids: [pid],
    addresses: { http },
    settings: 'the npm package in one process, with an agent that keeps connections',
    compilesAsItRuns: true,
  }
}
