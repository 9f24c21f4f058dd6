// The small form of `npm run bench -- nodes`.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../support/daemon.ts'
import { ManyNodes } from '../support/load/many-nodes.ts'
import { namespacesUnavailable } from '../support/namespaces.ts'

const count = 6
/** Several times what a quiet node needs, and half of what the cluster gets after the overload. */
const quietCores = count * 0.05
const skip = namespacesUnavailable('busybox', 'curl', 'docker') ?? false

test(
  'a cluster that was starved of CPU time becomes quiet and serves again',
  { skip },
  async () => {
    await using nodes = new ManyNodes(count)
    await nodes.growTo(count)
    await nodes.waitUntilServing()

    // As much for each node as in the benchmark. Requests give the tunnels a reason to time out.
    nodes.cpu.limit(count * 0.005)
    await Promise.all([sleep(12_000), nodes.countFailedRequests()]).finally(() =>
      nodes.cpu.limit(2 * quietCores),
    )
    await nodes.waitUntilQuiet(quietCores, 3)
    nodes.cpu.limit(null)

    for (const daemon of nodes.daemons) {
      assert.doesNotMatch(daemon.log(), /is hung|lost the ingress/)
    }
  },
)
