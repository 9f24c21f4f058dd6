// Runs in a container. `serve` answers with its version and host name after 100 ms, and ends at once on
// SIGTERM. `call URL…` keeps sending over open connections, and prints each new result of a URL.
import { createServer } from 'node:http'
import { hostname } from 'node:os'
import { promisify } from 'node:util'
import type { handleUnaryCall } from '@grpc/grpc-js'

const [mode, ...urls] = process.argv.slice(2)
const encode = (text: string): Buffer => Buffer.from(text)
const answer = (caller: unknown, send: (text: string) => void): void =>
  void setTimeout(send, 100, `ok ${process.env['VERSION']} ${hostname()} ${String(caller)}`)
const unary: handleUnaryCall<string, string> = ({ metadata }, respond) =>
  answer(metadata.get('mesh-caller'), (text) => respond(null, text))

async function serveGrpc(): Promise<void> {
  const { Server, ServerCredentials } = await import('@grpc/grpc-js')
  const server = new Server()
  server.register('/test/Name', unary, encode, String, 'unary')
  server.bindAsync('0.0.0.0:50051', ServerCredentials.createInsecure(), () => {})
}

/** Returns a function that makes one call. Nothing on the way may repeat it. */
async function callerOf(url: URL): Promise<() => Promise<string | undefined>> {
  if (url.protocol === 'http:') {
    const request = { method: 'POST', headers: { 'mesh-caller': 'forged' } }
    return async () => (await fetch(url, request)).text()
  }
  const { Client, credentials } = await import('@grpc/grpc-js')
  const client = new Client(url.host, credentials.createInsecure(), { 'grpc.enable_retries': 0 })
  return promisify<string | undefined>(
    (done) => void client.makeUnaryRequest('/test/Name', encode, String, 'name', done),
  )
}

if (mode === 'serve') {
  createServer(({ headers }, res) => answer(headers['mesh-caller'], (it) => res.end(it))).listen(80)
  if (process.env['GRPC']) await serveGrpc()
}

for (const url of urls) {
  const call = await callerOf(new URL(url))
  const seen = new Set<string | undefined>()
  const print = (result?: string): void => {
    if (!seen.has(result)) process.stdout.write(`${url} ${result}\n`)
    seen.add(result)
  }
  const fail = (error: Error): void =>
    print(`failed ${String(error.cause instanceof Error ? error.cause : error)}`)
  setInterval(() => void call().then(print, fail), 50)
}
