// How each kind of download ends under pressure on TCP memory. `stalled-downloads.test.ts` has the rules.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect as connectHttp2 } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { Duplex, type Readable } from 'node:stream'
import { describe, test } from 'node:test'
import { noopHandler, type Conn } from '#platform/io/loop.ts'
import { receiveBufferSteps } from '#platform/io/socket-stream.ts'
import { maxUnsentBytes } from '#platform/kernel/sockets.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { createLoop, testEngine } from '#test/support/io/test-loop.ts'
import { entryTable, hostRoute, tcpRoute } from '../entry-point/entry-table.ts'
import { TestTasks } from '../test-tasks.ts'
import { openTwoNodes, waitForTunnels } from '../two-nodes.ts'

const cluster = new TestCluster()
const body = Buffer.alloc(32 * 2 ** 20)
const heavyCount = 3

/** Returns the unread bytes of each connection to `address`, from `rx_queue` in /proc/net/tcp. */
function receiveQueuesTo(address: string): number[] {
  const port = Number(address.split(':')[1]).toString(16).toUpperCase().padStart(4, '0')
  const rows = readFileSync('/proc/self/net/tcp', 'utf8').matchAll(
    new RegExp(`:${port} 01 \\w+:(\\w+) `, 'g'),
  )
  return [...rows].map(([, queued = '']) => Number.parseInt(queued, 16))
}

describe(
  'stalled downloads hold little, and under pressure those of the heaviest source end',
  { concurrency: true },
  () => {
    for (const [at, name] of [
      'HTTP/1.1',
      'HTTP/2',
      'WebSocket',
      'TCP',
      'HTTP/2 through the tunnel',
      'TCP through the tunnel',
    ].entries()) {
      test(name, async (t) => {
        const nodes = await openTwoNodes(cluster, [
          `127.0.52.${2 * at + 1}`,
          `127.0.52.${2 * at + 2}`,
        ])
        const { first, second, port } = nodes
        const tasks = new TestTasks()
        const clients: Socket[] = []
        t.after(() => {
          for (const client of clients) client.destroy()
          tasks.close()
          first.worker.stop()
          second.worker.stop()
        })
        const upgrade = name === 'WebSocket' ? 'Connection: upgrade\r\nUpgrade: websocket\r\n' : ''
        const head = upgrade
          ? `101 OK\r\n${upgrade}`
          : `200 OK\r\nContent-Length: ${body.length}\r\n`
        const sending = new Set<Socket>()
        const address = await tasks.serve((socket) => {
          socket.on('error', () => {}).on('close', () => sending.delete(socket))
          socket.once('data', () => {
            sending.add(socket)
            socket.write(`HTTP/1.1 ${head}\r\n`)
            socket.write(body)
          })
        })
        const home = name.endsWith('tunnel') ? second : first
        const routes = name.startsWith('TCP')
          ? { tcp: [tcpRoute('*', 'none', 'a')] }
          : { http: [hostRoute('a', 'a', false)] }
        for (const node of [first, second]) {
          const peers = [(node === first ? second : first).peer]
          const spec = { ...routes, port, peers, tasks: { a: address }, taskNode: home.id }
          node.worker.receive({ kind: 'routes', table: entryTable(node.id, spec) })
          node.listen([{ protocol: 'tcp', host: node.address, port }])
        }
        await waitForTunnels(nodes)

        const open = (localAddress: string): Socket => {
          const socket = connect({ host: first.address, port, localAddress }).on('error', () => {})
          clients.push(socket)
          return socket
        }
        const download = (source: string, length: number): Readable[] => {
          if (name.startsWith('HTTP/2')) {
            const session = connectHttp2('http://a', { createConnection: () => open(source) })
            session.on('error', () => {})
            return Array.from({ length }, () => session.request().on('error', () => {}))
          }
          const sockets = Array.from({ length }, () => open(source))
          for (const socket of sockets) socket.write(`GET / HTTP/1.1\r\nHost: a\r\n${upgrade}\r\n`)
          return sockets
        }
        const [paused = assert.fail()] = download('127.0.51.2', 1)
        const stalled = download('127.0.51.1', heavyCount)
        await eventually(() => assert.equal(sending.size, heavyCount + 1))
        let queues: number[] = []
        await eventually(
          () => {
            const before = queues
            queues = receiveQueuesTo(address)
            assert.equal(queues.filter((bytes) => bytes > 0).length, heavyCount + 1)
            assert.deepEqual(queues, before)
          },
          20_000,
          200,
        )
        const largest = Math.max(...queues)
        assert.ok(
          largest <= 1.25 * receiveBufferSteps[0].bufferBytes,
          `a task's socket holds ${largest} bytes`,
        )
        home.readTcpMemory = () => ({ usedBytes: sending.size * 2 ** 25, pressureBytes: 2 ** 26 })
        // One that stalled later than the others may stay, as its source's only one.
        await eventually(() => assert.ok(sending.size <= 2))

        const [{ reason, count, lastSource } = assert.fail()] = first.worker.load.report().refusals
        assert.deepEqual([reason, lastSource], ['tcp-memory', '127.0.51.1'])
        for (const each of stalled) each.resume()
        await eventually(() => assert.equal(stalled.filter((it) => it.destroyed).length, count))
        let received = 0
        paused.on('data', (chunk: Buffer) => {
          received += chunk.length
          if (received >= body.length) paused.emit('complete')
        })
        await once(paused, 'complete')
      })
    }
  },
)

test("HTTP/2 streams with open windows do not count each other's progress", async (t) => {
  const { first, second, port } = await openTwoNodes(cluster, ['127.0.52.21', '127.0.52.22'])
  const tasks = new TestTasks()
  t.after(() => {
    tasks.close()
    first.worker.stop()
    second.worker.stop()
  })
  const length = 90
  let started = 0
  const address = await tasks.serve((socket) => {
    socket.on('error', () => {})
    socket.once('data', () => {
      started += 1
      socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${body.length}\r\n\r\n`)
      socket.write(body.subarray(0, 2 ** 20))
    })
  })
  const spec = { http: [hostRoute('a', 'a', false)], port, peers: [], tasks: { a: address } }
  first.worker.receive({
    kind: 'routes',
    table: entryTable(first.id, { ...spec, taskNode: first.id }),
  })
  first.listen([{ protocol: 'tcp', host: first.address, port }])
  const socket = connect({ host: first.address, port }).on('error', () => {})
  // The connection takes about 1 MB/s, which is far less than 64 KiB in two seconds for each stream.
  const slow = new Duplex({ read() {}, write: (chunk, _, done) => socket.write(chunk, done) })
  const reader = setInterval(
    () => slow.push(socket.read(Math.min(socket.readableLength, 65_536) || 1) ?? ''),
    64,
  )
  const settings = { initialWindowSize: 2 ** 30 }
  const session = connectHttp2('http://a', { createConnection: () => slow, settings })
  t.after(() => {
    clearInterval(reader)
    session.destroy()
    socket.destroy()
  })
  session.on('error', () => {}).setLocalWindowSize(2 ** 30)
  for (let at = 0; at < length; at += 1) {
    session
      .request()
      .on('error', () => {})
      .resume()
  }
  await eventually(() => assert.equal(started, length))
  first.readTcpMemory = () => ({ usedBytes: 2 ** 28, pressureBytes: 2 ** 26 })
  await eventually(() => assert.equal(first.worker.load.report().refusals[0]?.reason, 'tcp-memory'))
})

test('the socket of a client that does not read takes little unsent data', async (t) => {
  const loop = createLoop(testEngine, systemClock)
  t.after(() => loop.stop())
  const accepted = Promise.withResolvers<Conn>()
  const fill = (conn: Conn): void => {
    while (loop.send(conn, loop.wrap(body), 0, 65_536));
  }
  loop.listen(
    { host: '127.0.0.1', port: 0, reusePort: false },
    {
      onListening: (at) => {
        const client = connect(at).on('error', () => {})
        t.after(() => client.destroy())
      },
      onListenFailed: assert.fail,
      onAccept: (conn) => {
        accepted.resolve(conn)
        return { ...noopHandler, onDrained: fill }
      },
    },
  )
  const conn = await accepted.promise
  fill(conn)
  let last = 0
  await eventually(() => {
    const earlier = last
    last = loop.unsentBytes(conn)
    assert.ok(last > 0 && last === earlier)
  })
  assert.ok(last < 1.25 * maxUnsentBytes, `${last} bytes`)
})
