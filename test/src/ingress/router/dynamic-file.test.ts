import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { fileCases, startFileEdge } from './dynamic-file-cases.ts'

const proxy = await startFileEdge()
for (const [name, run] of Object.entries(fileCases)) test(name, () => run(proxy))

test('an error page before the end of an upload closes the connection', async () => {
  const socket = connect(proxy.web, '127.0.0.1')
  socket.write('POST /status/500 HTTP/1.1\r\nHost: errors.test\r\nContent-Length: 9\r\n\r\ndata')
  assert.match(await text(socket), /^HTTP\/1.1 500 .*Connection: close\r\n\r\npages GET/s)
})
