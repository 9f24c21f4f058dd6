// Entry point of the pipe program: main.ts SOCKET ARGUMENT…. rsync starts it in place of ssh, and
// restic in place of rclone. It passes its arguments to the daemon, and then copies between its
// standard input and output and the daemon's socket. It has no keys and chooses no destination.
import { connect, Socket } from 'node:net'
import { socketVariable } from '#platform/kernel/sandbox/program-job.ts'

const [path = '', ...args] = process.argv.slice(2)
process.title = 'meshd-pipe'

// A confined client cannot open the socket, and has inherited a connection.
const fd = process.env[socketVariable]
const daemon = fd
  ? new Socket({ fd: Number(fd), allowHalfOpen: true })
  : connect({ path, allowHalfOpen: true })
daemon.write(`${JSON.stringify(args)}\n`)

// The first byte confirms that the stream is open.
daemon.once('data', (chunk: Buffer) => {
  process.stdout.write(chunk.subarray(1))
  daemon.pipe(process.stdout)
  process.stdin.pipe(daemon)
})

// The client must see the end of the server's output, and only an exit closes standard output.
daemon.once('end', () => process.stdout.write('', () => process.exit(0)))
daemon.once('error', () => process.exit(1))
process.stdout.once('error', () => process.exit(0))
