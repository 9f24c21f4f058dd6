// A server at the `host:port` of its argument. It answers with the size of the request's body.
import { createServer } from 'node:http'

const { hostname, port } = new URL(`http://${process.argv[2]}`)

createServer({ keepAliveTimeout: 0 }, (request, response) => {
  let bytes = 0
  request.on('data', (chunk: Buffer) => (bytes += chunk.length))
  request.on('end', () => response.end(String(bytes)))
}).listen(Number(port), hostname)
