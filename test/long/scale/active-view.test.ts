// Twelve real nodes, whose workers are not all connected to each other.
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { runProgram, type Daemon } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ManyNodes } from '#test/support/load/many-nodes.ts'
import { lines } from '#test/support/meshctl.ts'
import { namespacesUnavailable } from '#test/support/namespaces.ts'

const count = 12
const timeoutMs = 180_000
const skip = namespacesUnavailable('busybox', 'curl', 'docker', 'nft') ?? false

async function runOn({ pid }: Daemon, ...command: string[]): Promise<string> {
  const { code, stdout, stderr } = await runProgram('nsenter', [`-t${pid}`, '-n', ...command])
  assert.equal(code, 0, stderr)
  return stdout
}

/** The number of nodes with which `daemon` has a libp2p connection. */
async function countPeers(daemon: Daemon): Promise<number> {
  const filter = '( sport = :7946 or dport = :7946 )'
  const sockets = await runOn(daemon, 'ss', '-Htn', 'state', 'established', filter)
  return new Set(sockets.match(/[\d.]+(?=:\d+\s*$)/gm)).size
}

describe('a cluster of twelve nodes', { skip }, () => {
  let nodes: ManyNodes
  before(async () => {
    nodes = new ManyNodes(count)
    await nodes.growTo(count)
    await nodes.waitUntilServing()
  })
  after(() => nodes[Symbol.asyncDispose]())

  test('a manager is connected to all nodes, and the workers are not', async () => {
    const [manager, ...others] = await Promise.all(nodes.daemons.map(countPeers))
    assert.equal(manager, count - 1)
    assert.ok(Math.min(...others) < count - 1, others.join())
  })

  test('a worker whose UDP is blocked connects to the others, and keeps its task', async () => {
    const [manager, worker] = [nodes.daemons[0], nodes.daemons.at(-1)] as [Daemon, Daemon]
    const tasks = (): Promise<string[]> => lines(manager, 'service', 'ps', '--quiet', 'web')
    const earlier = await tasks()
    const chain = 'chain in { type filter hook input priority 0; udp dport 7946 drop; }'
    await runOn(worker, 'nft', `table inet test { ${chain}; }`)
    await waitFor('it has all', async () => (await countPeers(worker)) === count - 1, timeoutMs)
    await nodes.waitUntilServing()
    assert.deepEqual(await tasks(), earlier)
    await runOn(worker, 'nft', 'delete table inet test')
  })

  test('without a manager, a restarted worker gets the records of all others, and serves', async () => {
    const { daemons, workers } = nodes
    const worker = workers.at(-2) as Daemon
    const stopped = [...daemons.filter((daemon) => !workers.includes(daemon)), worker]
    await Promise.all(stopped.map((daemon) => daemon.killNode()))
    worker.start()
    const isConnected = async () => (await countPeers(worker)) === workers.length - 1
    await waitFor('it is connected to all workers', isConnected, timeoutMs)
    const isServing = async () => (await nodes.countFailedRequests(workers)) === 0
    await waitFor('all workers serve', isServing, timeoutMs)
  })
})
