// The server of the link benchmark, on the port in its argument. It echoes, or sends without end if
// the first byte is not 0.

import { createServer } from 'node:net'

const chunk = Buffer.alloc(64 * 1024)

createServer({ noDelay: true }, (socket) => {
  const send = (): void => {
    while (socket.write(chunk));
  }
  socket.on('error', () => {})
  socket.on('data', (bytes: Buffer) => {
    if (bytes[0] === 0) return void socket.write(bytes)
    socket.on('drain', send)
    send()
  })
}).listen(Number(process.argv[2]), '0.0.0.0')
