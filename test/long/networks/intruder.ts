// Connects without a pause to port 80 of the given addresses, also those that no task has yet. It
// prints each outcome once for each address.
import { connect } from 'node:net'
import { constants, setPriority } from 'node:os'

const printed = new Set<string>()

function printOnce(line: string): void {
  if (!printed.has(line)) process.stdout.write(`${line}\n`)
  printed.add(line)
}

function keepConnecting(host: string): void {
  const socket = connect({ host, port: 80, timeout: 50 })
  socket.on('connect', () => printOnce(`connected ${host}`))
  socket.on('error', ({ code }: NodeJS.ErrnoException) => printOnce(`${code} ${host}`))
  // Timers run before I/O, so a connection that has succeeded meanwhile must get its turn.
  socket.on('timeout', () => setImmediate(() => socket.destroy()))
  socket.on('close', () => keepConnecting(host))
}

// The cluster needs the same cores.
setPriority(constants.priority.PRIORITY_BELOW_NORMAL)
for (const host of process.argv.slice(2)) keepConnecting(host)
