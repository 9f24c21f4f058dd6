/**
 * A reference proxy on the `http-proxy` package. Usage: `http-proxy-server.ts LISTEN BACKEND`, both
 * as `host:port`.
 */
import { Agent } from 'node:http'
import httpProxy from 'http-proxy'

const [listen, backend] = process.argv.slice(2)
const { hostname, port } = new URL(`tcp://${listen}`)
httpProxy
  .createProxyServer({
    target: `http://${backend}`,
    agent: new Agent({ keepAlive: true }),
    xfwd: true,
  })
  // Without an error listener, the first client that disconnects would end the process.
  .on('error', (_error, _request, response) => response.destroy())
  .listen(Number(port), hostname)
