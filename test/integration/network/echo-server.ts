// The program of a test container. On port 7 it echoes TCP, and replies to a UDP datagram with the
// sender's address and the datagram. It prints each datagram on a line of its own.

import { createSocket } from 'node:dgram'
import { createServer } from 'node:net'

const port = 7

const udp = createSocket('udp4')
udp.on('message', (message, from) => {
  console.log(message.subarray(0, 64).toString())
  udp.send([`${from.address} `, message], from.port, from.address, () => {})
})
const tcp = createServer((socket) => {
  socket.on('error', () => {})
  socket.pipe(socket)
})
udp.bind(port, () => tcp.listen(port, '0.0.0.0', () => console.log('listening')))
// The test holds the other end of standard input.
process.stdin.resume().once('close', () => process.exit(0))
