import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { DaemonCluster, type Daemon } from '../support/daemon.ts'
import {
  dockerUnavailable,
  startDockerEngine,
  type DockerEngineHandle,
} from '../support/docker/docker-engine.ts'
import { lines, ok } from '../support/meshctl.ts'

const port = 15353
const targetPort = 5353
/** A UDP echo server that prefixes each reply with its task id. */
const program = `
const socket = require('node:dgram').createSocket('udp4')
socket.on('message', (bytes, { address, port }) =>
  socket.send(process.env.MESH_TASK + ' ' + bytes, port, address))
socket.bind(Number(process.env.PORT ?? ${targetPort}), process.env.HOST ?? '0.0.0.0')
process.once('SIGTERM', () => process.exit(0))
`

/** Resends a datagram until it is echoed. `request` returns the id of the task that replied. */
class UdpClient implements Disposable {
  readonly #socket = createSocket('udp4')
  readonly #address: string
  #sent = 0

  constructor(node: Daemon) {
    this.#address = node.address
  }

  async request(): Promise<string> {
    const text = `request ${++this.#sent}`
    for (let attempt = 0; attempt < 100; attempt++) {
      this.#socket.send(text, port, this.#address)
      const signal = AbortSignal.timeout(200)
      const received = (await once(this.#socket, 'message', { signal }).catch(() => [])) as Buffer[]
      const [task, ...rest] = (received[0]?.toString() ?? '').split(' ')
      if (rest.join(' ') === text) return task ?? ''
    }
    throw new Error(`no reply from ${this.#address}:${port}`)
  }

  [Symbol.dispose](): void {
    this.#socket.close()
  }
}

for (const runtime of ['process', 'docker'] as const) {
  const skip = runtime === 'docker' ? (dockerUnavailable() ?? false) : false
  describe(`a published UDP port with ${runtime}`, { skip }, () => {
    const dir = mkdtempSync(join(tmpdir(), 'mdu-'))
    let engine: DockerEngineHandle | null = null
    let cluster: DaemonCluster
    let nodes: Daemon[] = []

    before(async () => {
      if (runtime === 'docker') engine = await startDockerEngine({ name: 'udp', dir })
      const docker = engine === null ? {} : { dockerSocket: engine.socket }
      cluster = new DaemonCluster('127.0.51', { runtime, ...docker })
      nodes = await cluster.startManagers(2)
    })

    after(async () => {
      await cluster?.[Symbol.asyncDispose]()
      await engine?.stop()
      rmSync(dir, { recursive: true, force: true })
    })

    const first = (): Daemon => nodes[0] as Daemon

    const running = (): Promise<string[]> =>
      lines(
        first(),
        ...['service', 'ps', 'dns', '--no-trunc', '--filter', 'desired-state=running'],
        ...['--format', '{{.ID}}'],
      )

    test('reaches every task through every node', async () => {
      const node = runtime === 'docker' ? '/usr/bin/node' : 'node'
      await ok(
        first(),
        ...['service', 'create', '--update-monitor=1s', '--name', 'dns', '--replicas', '2'],
        ...['--publish', `${port}:${targetPort}/udp`, '--stop-grace-period', '1s'],
        ...['--label', `mesh.ingress.${port}.idle-timeout=30s`],
        ...['--entrypoint', node, 'meshd/whoami', '-e', program],
      )
      const tasks = (await running()).toSorted()
      assert.equal(tasks.length, 2)
      for (const each of nodes) {
        const seen = new Set<string>()
        for (let at = 0; at < 20; at++) {
          using client = new UdpClient(each)
          seen.add(await client.request())
        }
        assert.deepEqual([...seen].toSorted(), tasks)
      }
    })

    test('keeps a client with its task, and moves it when the task is replaced', async () => {
      const clients = [...nodes, ...nodes].map((each) => new UdpClient(each))
      const before = await Promise.all(clients.map((client) => client.request()))
      assert.deepEqual(await Promise.all(clients.map((client) => client.request())), before)
      await ok(first(), 'service', 'update', '--force', 'dns')
      const tasks = await running()
      for (const client of clients) {
        const task = await client.request()
        assert.ok(tasks.includes(task) && !before.includes(task))
        client[Symbol.dispose]()
      }
    })

    test('is independent of the same TCP port, and belongs to one service', async () => {
      await ok(
        first(),
        ...[
          'service',
          'create',
          '--update-monitor=1s',
          '--name',
          'web',
          '--publish',
          `${port}:80`,
          'meshd/whoami',
        ],
      )
      const response = await fetch(`http://${first().address}:${port}/`)
      assert.match(await response.text(), /^task: /)
      const taken = await first().meshctl(
        ...['service', 'create', '--publish', `${port}:1/udp`, 'meshd/whoami'],
      )
      assert.notEqual(taken.code, 0)
      assert.match(taken.stderr, new RegExp(`${port}/udp is taken[^]*dns`))
      using client = new UdpClient(first())
      assert.ok((await running()).includes(await client.request()))
    })
  })
}
