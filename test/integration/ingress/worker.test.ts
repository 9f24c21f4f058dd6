import assert from 'node:assert/strict'
import { once } from 'node:events'
import { fstatSync, openSync } from 'node:fs'
import { connect } from 'node:net'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { SharedCounts } from '#ingress/limits/shared-counts.ts'
import { BucketTable } from '#ingress/middleware/bucket-table.ts'
import type { WorkerData } from '#ingress/process/worker-message.ts'
import { ConnectionBalancer } from '#platform/io/connection-balancer.ts'
import { Sockets } from '#platform/kernel/sockets.ts'
import { getSyscalls } from '#platform/kernel/syscalls.ts'
import { ThreadResources } from '#platform/kernel/thread-resources.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { RawPeer } from '#test/support/io/raw-peer.ts'
import { buildTable } from '#test/src/ingress/test-routes.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { countTls } from '#test/src/platform/kernel/count-tls.ts'
import { eventually } from '#test/support/eventually.ts'
import { testEngine } from '#test/support/io/test-loop.ts'

const host = '127.0.0.1'

const workerDataFor = (resourceMemory: SharedArrayBuffer, dataPathPort = 0): WorkerData => ({
  engine: testEngine,
  options: { dataPathPort, isShared: false, maxFlows: 100 },
  index: 0,
  limiterMemories: [SharedCounts.allocateMemory()],
  limiterSeed: 0,
  rateMemory: BucketTable.allocateMemory(1),
  balancerMemory: ConnectionBalancer.createMemory(1),
  resourceMemory,
})

/** Sends a message that kills the worker, and returns the worker's error once it has exited. */
async function sendFatalMessage(worker: Worker, kind: string): Promise<unknown> {
  const exited = new Promise((resolve) => worker.on('exit', resolve))
  worker.postMessage({ kind }, [])
  const [error] = await once(worker, 'error')
  await exited
  return error
}

async function crashWorker(worker: Worker): Promise<void> {
  assert.match(String(await sendFatalMessage(worker, 'no such thing')), /no such thing/)
}

test('closes a handed-off client when its worker dies, even before it is served', async () => {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  const resourceMemory = ThreadResources.createMemory(1)
  const worker = new Worker(new URL('../../../src/ingress/worker.ts', import.meta.url), {
    workerData: workerDataFor(resourceMemory),
  })
  const resources = new ThreadResources(resourceMemory, 0)
  const client = openSync('/dev/null', 'r')
  resources.trackInTransit(client)
  worker.postMessage({ kind: 'client', client, countedPort: null }, [])
  // The worker crashes on the very next message.
  await crashWorker(worker)
  resources.reclaim(calls, new Sockets(calls))
  assert.throws(() => fstatSync(client), { code: 'EBADF' })
})

const deaths: Record<string, (worker: Worker) => Promise<unknown>> = {
  throws: crashWorker,
  'is terminated': (worker) => worker.terminate(),
  'runs out of memory': async (worker) => {
    assert.match(String(await sendFatalMessage(worker, 'take all memory')), /memory limit/)
  },
}

test('frees every TLS session and context of a worker, however it dies', async (t) => {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  const cluster = new TestCluster()
  const local = await cluster.member()
  const peer = await cluster.member()
  const at = { address: host, dataPathPort: await freePort() }
  const peers = [{ node: peer.nodeId, address: 'unknown' }]
  const dataPath = { protocol: 'tcp', host, port: at.dataPathPort }
  const held = new Int32Array(new SharedArrayBuffer(8))
  countTls(held)
  const resourceMemory = ThreadResources.createMemory(1)
  for (const [how, kill] of Object.entries(deaths)) {
    const worker = new Worker(new URL('counted-worker.ts', import.meta.url), {
      workerData: { ...workerDataFor(resourceMemory, at.dataPathPort), held },
      resourceLimits: { maxOldGenerationSizeMb: 64 },
    })
    t.after(() => worker.terminate())
    worker.postMessage({ kind: 'identity', identity: local }, [])
    worker.postMessage({ kind: 'routes', table: buildTable(local.nodeId, { port: 1, peers }) }, [])
    worker.postMessage({ kind: 'ports', closed: [], opened: [dataPath] }, [])
    const shortLived = await RawPeer.dial({ identity: peer }, at)
    const longLived = await RawPeer.dial({ identity: peer }, at)
    t.after(() => longLived.close())
    // This client never completes the TLS handshake.
    const unauthenticated = connect({ host, port: at.dataPathPort }).on('error', () => {})
    t.after(() => unauthenticated.destroy())
    await eventually(() => assert.deepEqual([...held], [3, 1]))
    // A session that the worker has freed must not be freed again by `reclaim`.
    shortLived.close()
    await eventually(() => assert.deepEqual([...held], [2, 1]))
    await kill(worker)
    new ThreadResources(resourceMemory, 0).reclaim(calls, new Sockets(calls))
    assert.deepEqual([...held], [0, 0], how)
  }
})
