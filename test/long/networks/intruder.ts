// Keeps connecting to port 80 of the given addresses, also those that no task has yet. It prints each
// connection and each refusal.
import { connect } from 'node:net'

setInterval(() => {
  for (const host of process.argv.slice(2)) {
    const socket = connect({ host, port: 80, timeout: 300 })
    socket.on('connect', () => process.stdout.write(`connected ${host}\n`))
    socket.on('timeout', () => socket.destroy())
    socket.on('error', ({ code }: NodeJS.ErrnoException) =>
      process.stdout.write(`${code} ${host}\n`),
    )
  }
}, 200)
