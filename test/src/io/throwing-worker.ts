/** A worker whose loop meets a bug: with the first byte that comes, or with the first of many clients. */
import { parentPort, workerData } from 'node:worker_threads'
import { noopHandler } from '../../../src/io/loop.ts'
import { RingLoop } from '../../../src/io/uring/ring-loop.ts'
import { systemClock } from '../../../src/runtime/system-clock.ts'

/** Null, or what it waits for before it looks at its clients. */
const gate = workerData as Int32Array | null
const loop = new RingLoop(systemClock)
process.once('exit', () => loop.stop())
const meetBug = (): never => {
  throw new Error('a bug')
}
loop.listen(
  { host: '127.0.0.1', port: 0, reusePort: false },
  {
    onListening: ({ port }) => {
      parentPort?.postMessage(port, [])
      if (gate !== null) Atomics.wait(gate, 0, 0, 10_000)
    },
    onListenFailed: meetBug,
    onAccept: (conn) => {
      if (gate !== null) meetBug()
      loop.defer(() => loop.resume(conn))
      return { ...noopHandler, onReceive: meetBug }
    },
  },
)
