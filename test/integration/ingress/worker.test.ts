import assert from 'node:assert/strict'
import { once } from 'node:events'
import { fstatSync, openSync } from 'node:fs'
import { connect } from 'node:net'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { ConnectionLimiter } from '../../../src/ingress/listener/connection-limiter.ts'
import { ConnectionBalancer } from '../../../src/io/connection-balancer.ts'
import type { WorkerData } from '../../../src/ingress/process/worker-message.ts'
import { getSyscalls } from '../../../src/kernel/syscalls.ts'
import { ThreadResources } from '../../../src/kernel/thread-resources.ts'
import { probeRing } from '../../../src/kernel/uring/ring-probe.ts'
import { Sockets } from '../../../src/kernel/sockets.ts'
import { TestCluster } from '../../mesh/identity/test-cluster.ts'
import { eventually } from '../../support/eventually.ts'
import { countTls } from '../../src/kernel/count-tls.ts'
import { RawPeer } from '../../src/ingress/raw-peer.ts'
import { tableOf } from '../../src/ingress/test-routes.ts'
import { freePort } from '../../src/ingress/test-tasks.ts'

const skip = probeRing() ?? false
const host = '127.0.0.1'

const dataOf = (estates: SharedArrayBuffer, dataPathPort = 0): WorkerData => ({
  engine: 'io_uring',
  options: { listenAddress: host, dataPathPort, isShared: false, flowsMost: 100 },
  census: { memories: [ConnectionLimiter.allocateMemory()], own: 0, seed: 0 },
  shares: ConnectionBalancer.memory(1),
  estates,
})

/** What the worker dies of when it is told this. */
async function tellLast(worker: Worker, kind: string): Promise<unknown> {
  const gone = new Promise((resolve) => worker.on('exit', resolve))
  worker.postMessage({ kind }, [])
  const [error] = await once(worker, 'error')
  await gone
  return error
}

async function meetBug(worker: Worker): Promise<void> {
  assert.match(String(await tellLast(worker, 'no such thing')), /no such thing/)
}

test('a client that a worker has heard of ends with it, served or not', { skip }, async () => {
  const calls = getSyscalls()
  assert.ok(calls !== null)
  const estates = ThreadResources.createMemory(1)
  const worker = new Worker(new URL('../../../src/ingress/worker.ts', import.meta.url), {
    workerData: dataOf(estates),
  })
  const estate = new ThreadResources(estates, 0)
  const client = openSync('/dev/null', 'r')
  estate.trackInTransit(client)
  worker.postMessage({ kind: 'client', client, countedAt: null }, [])
  // It meets a bug in the same breath.
  await meetBug(worker)
  estate.reclaim(calls, new Sockets(calls))
  assert.throws(() => fstatSync(client), { code: 'EBADF' })
})

const ends: Record<string, (worker: Worker) => Promise<unknown>> = {
  'meets a bug': meetBug,
  'is terminated': (worker) => worker.terminate(),
  'runs out of memory': async (worker) => {
    assert.match(String(await tellLast(worker, 'take all memory')), /memory limit/)
  },
}

test(
  'no TLS session outlives its worker, whatever that died of, nor a key',
  { skip },
  async (t) => {
    const calls = getSyscalls()
    assert.ok(calls !== null)
    const cluster = new TestCluster()
    const [own, peer] = [await cluster.member(), await cluster.member()]
    const at = { address: host, dataPathPort: await freePort() }
    const peers = [{ node: peer.nodeId, address: 'unknown' }]
    const dataPath = { protocol: 'tcp', host, port: at.dataPathPort }
    const held = new Int32Array(new SharedArrayBuffer(8))
    countTls(held)
    const estates = ThreadResources.createMemory(1)
    for (const [how, end] of Object.entries(ends)) {
      const worker = new Worker(new URL('counted-worker.ts', import.meta.url), {
        workerData: { ...dataOf(estates, at.dataPathPort), held },
        resourceLimits: { maxOldGenerationSizeMb: 64 },
      })
      t.after(() => worker.terminate())
      worker.postMessage({ kind: 'identity', identity: own }, [])
      worker.postMessage({ kind: 'routes', table: tableOf(own.nodeId, { port: 1, peers }) }, [])
      worker.postMessage({ kind: 'ports', closed: [], opened: [dataPath] }, [])
      const brief = await RawPeer.dial({ identity: peer }, at)
      const known = await RawPeer.dial({ identity: peer }, at)
      t.after(() => known.hangUp())
      // Its hands are never shaken.
      const stranger = connect({ host, port: at.dataPathPort }).on('error', () => {})
      t.after(() => stranger.destroy())
      await eventually(() => assert.deepEqual([...held], [3, 1]))
      // Whatever is freed in time is not freed again.
      brief.hangUp()
      await eventually(() => assert.deepEqual([...held], [2, 1]))
      await end(worker)
      new ThreadResources(estates, 0).reclaim(calls, new Sockets(calls))
      assert.deepEqual([...held], [0, 0], how)
    }
  },
)
