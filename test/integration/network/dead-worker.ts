// Terminates a worker thread that has a TAP queue, and exits with 0 once the queue is detached.
// It must run in a network namespace of its own. Its argument is the engine.

import assert from 'node:assert/strict'
import { execSync } from 'node:child_process'
import { WorkerThreads } from '#ingress/process/worker-threads.ts'
import type { Engine } from '#platform/io/engine.ts'
import { tapDevice } from '#model/network.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { networkOf, testNodes } from '#test/support/overlay/frames.ts'

const network = networkOf('dead', '10.62.0', {})
const device = tapDevice(network.id)
const waitForQueues = (count: number): Promise<void> =>
  eventually(
    () => {
      const link = execSync(`ip -d link show ${device}`, { encoding: 'utf8' })
      assert.match(link, new RegExp(`numqueues ${count} `))
    },
    undefined,
    100,
  )

execSync(`ip tuntap add ${device} mode tap multi_queue vnet_hdr && ip link set ${device} up`)
const options = { dataPathPort: 4789, isShared: false, maxFlows: 1 }
const threads = new WorkerThreads(1, process.argv[2] as Engine, options)
let reports = 0
const worker = threads.spawn({
  onMessage: () => {
    reports++
  },
  onExit: () => {},
})
worker.post({ kind: 'networks', table: { version: 1, self: testNodes.self, networks: [network] } })
await waitForQueues(1)
// The kernel shows the queue before the event loop owns it. A later report shows that this turn has ended.
reports = 0
await waitFor('the worker reports again', () => reports > 2)
worker.terminate()
await waitForQueues(0)
execSync(`ip link del ${device}`)
