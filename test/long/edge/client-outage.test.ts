// Drops all packets of idle clients for longer than the keepalive of connections within a cluster allows.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { TestNode } from '#test/src/ingress/test-node.ts'
import { endpointOf, taskAt, type TableSpec } from '#test/src/ingress/test-routes.ts'
import { freePort, TestTasks } from '#test/src/ingress/test-tasks.ts'
import { eventually } from '#test/support/eventually.ts'

const host = '127.0.79.1'
const clientHost = '127.0.79.2'
const outageMs = 30_000

async function echoes(socket: Socket): Promise<boolean> {
  socket.write('x')
  return once(socket, 'data').then(
    () => true,
    () => false,
  )
}

test('an idle client survives an outage, unless it exceeds outage-timeout', async (t) => {
  const tasks = new TestTasks()
  t.after(() => tasks.close())
  const task = await tasks.echo()
  const open = async (options: TableSpec['options'] = {}): Promise<Socket> => {
    const at = { address: host, port: await freePort() }
    const node = new TestNode(await new TestCluster().member(), at)
    t.after(() => node.worker.stop())
    const port = await freePort()
    const endpoints = [endpointOf('a', node.id)]
    node.route({ port, endpoints, localTasks: [taskAt('a', task)], options })
    return eventually(async () => {
      const socket = connect({ host, port, localAddress: clientHost }).on('error', () => {})
      assert.ok(await echoes(socket))
      return socket
    })
  }
  const clients = [await open(), await open({ outageTimeoutMs: 5000 })]
  const chain = `chain input { type filter hook input priority 0; ip daddr ${clientHost} drop; }`
  // The last echo must be acknowledged first, or TCP would retransmit it and send no probes.
  await sleep(500)
  execFileSync('nft', [`table ip outage { ${chain}; }`])
  await sleep(outageMs)
  execFileSync('nft', ['delete table ip outage'])
  assert.deepEqual(await Promise.all(clients.map(echoes)), [true, false])
})
