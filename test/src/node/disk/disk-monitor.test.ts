import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { DiskMonitor } from '#node/disk/disk-monitor.ts'
import { handOverLeadership } from '#node/disk/hand-over-leadership.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const mebibyte = 2 ** 20

class Harness {
  readonly clock = new FakeClock()
  readonly reports: (string | null)[] = []
  readonly errors: string[] = []
  freeMib = 1000
  fills = 0
  probe = (): Promise<void> => Promise.resolve()
  stall: MeshError | null = null
  readonly monitor = new DiskMonitor({
    clock: this.clock,
    log: { ...silentLog, error: (_, message) => void this.errors.push(message) },
    disk: {
      path: '/data',
      freeBytes: () => Promise.resolve(this.freeMib * mebibyte),
      probe: () => this.probe(),
      fillReserve: async () => {
        this.fills++
      },
    },
    stallError: () => this.stall,
    onChange: (fault) => this.reports.push(fault?.kind ?? null),
  })
}

test('reports a full disk once, and refills the reserve only with space to spare', async () => {
  const harness = new Harness()
  await harness.clock.run(100)
  assert.equal(harness.fills, 1)
  for (const freeMib of [10, 17, 15, 25]) {
    harness.freeMib = freeMib
    await harness.clock.run(10_000)
  }
  assert.deepEqual(harness.reports, ['full', null])
  assert.match(harness.errors.join(), /^the disk of \/data is full/)
  assert.equal(harness.fills, 1)
})

test('reports a write that does not return, and starts no second one', async () => {
  const harness = new Harness()
  const { promise, resolve } = Promise.withResolvers<void>()
  let probes = 0
  harness.probe = () => {
    probes++
    return promise
  }
  await harness.clock.run(8000)
  assert.equal(harness.reports.length, 0)
  await harness.clock.run(60_000)
  assert.deepEqual([harness.reports, probes], [['hanging'], 1])
  resolve()
  await harness.clock.run(2000)
  assert.deepEqual(harness.reports, ['hanging', null])
})

test('reports a quota, a read-only file system and a stalled log, but no other error', async () => {
  const harness = new Harness()
  for (const code of ['EDQUOT', 'EROFS', 'EMFILE']) {
    harness.probe = () => Promise.reject(Object.assign(new Error(code), { code }))
    await harness.clock.run(6000)
  }
  harness.stall = new MeshError({ code: 'storage/hanging' })
  await harness.clock.run(2000)
  assert.deepEqual(harness.reports, ['full', 'failing', null, 'hanging'])
})

test('a leader with a disk fault hands over only to a manager without one', async () => {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2', 'n3']) cluster.addNode(name, { role: 'manager' })
  const calls: unknown[] = []
  const node = {
    self: idOf('n1'),
    leader: () => ({ leader: idOf('n1'), isSelf: true, term: 1 }),
    transferLeadership: (among: unknown) => Promise.resolve(void calls.push(among)),
  }
  for (const name of ['n2', 'n1']) {
    cluster.setDiskFault(name, 'full')
    await handOverLeadership(node, cluster.view)
  }
  assert.deepEqual(calls, [[idOf('n3')]])
})
