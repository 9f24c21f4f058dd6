// An h2c server at the `host:port` of its argument. It answers each gRPC call with the call's message.
import { createServer, type ServerHttp2Stream } from 'node:http2'

const { hostname, port } = new URL(`http://${process.argv[2]}`)

createServer()
  .on('stream', (stream: ServerHttp2Stream) => {
    stream.on('error', () => {})
    stream.once('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }))
    stream.once('data', (message: Buffer) => {
      stream.respond({ 'content-type': 'application/grpc' }, { waitForTrailers: true })
      stream.end(message)
    })
  })
  .listen(Number(port), hostname)
