// HAProxy in the traffic benchmark. It has only the sites without middlewares.
import { hostname } from 'node:os'
import { peerPrograms } from '../ingress/programs.ts'
import type { Sandbox } from '../ingress/sandbox.ts'
import { grpcServer, webServer } from './site.ts'
import { hostOf, httpsPort, type CertificateFiles, type TrafficProxy } from './traffic-proxies.ts'

const host = '127.0.57.44'

/** Starts an HAProxy that adds the same forwarding fields as the edge. */
export function startTrafficHaproxy(sandbox: Sandbox, certificate: CertificateFiles): TrafficProxy {
  const settings = `global
  maxconn 9200
crt-store
  load crt ${certificate.certFile} key ${certificate.keyFile}
defaults
  mode http
  option forwardfor
  http-reuse always
  timeout connect 30s
  timeout client 1h
  timeout server 1h
frontend edge
  bind ${host}:${httpsPort} ssl crt ${certificate.certFile} alpn h2,http/1.1
  http-request del-header x-forwarded- -m beg
  http-request set-header X-Real-Ip %[src]
  http-request set-header X-Forwarded-Proto https
  http-request set-header X-Forwarded-Host %[req.hdr(host)]
  http-request set-header X-Forwarded-Port 443
  http-request set-header X-Forwarded-Server ${hostname()}
  use_backend %[req.hdr(host),lower]
backend ${hostOf('www')}
  server task ${webServer}
backend ${hostOf('grpc')}
  server task ${grpcServer} proto h2
`
  const flags = ['-db', '-q', '-f', sandbox.write('haproxy.cfg', settings)]
  let pid = sandbox.start(peerPrograms.haproxy, flags)
  return {
    name: 'HAProxy',
    host,
    dataPlanePids: () => [pid],
    controlPlanePids: () => [],
    async restart() {
      await sandbox.stop(pid)
      pid = sandbox.start(peerPrograms.haproxy, flags)
    },
  }
}
