// Connects without a pause to the given targets, also to addresses that no task has yet. A target is
// `ADDRESS[:PORT]`, by default with port 80. It prints each outcome once for each target.
import { connect } from 'node:net'
import { constants, setPriority } from 'node:os'

const printed = new Set<string>()

function printOnce(line: string): void {
  if (!printed.has(line)) process.stdout.write(`${line}\n`)
  printed.add(line)
}

function keepConnecting(target: string): void {
  const [host = '', port = 80] = target.split(':')
  const socket = connect({ host, port: Number(port), timeout: 50 })
  socket.on('connect', () => printOnce(`connected ${target}`))
  socket.on('error', ({ code }: NodeJS.ErrnoException) => printOnce(`${code} ${target}`))
  // Timers run before I/O, so a connection that has succeeded meanwhile must get its turn.
  socket.on('timeout', () => setImmediate(() => socket.destroy()))
  socket.on('close', () => keepConnecting(target))
}

// The cluster needs the same cores.
setPriority(constants.priority.PRIORITY_BELOW_NORMAL)
for (const target of process.argv.slice(2)) keepConnecting(target)
