import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import {
  callRetentionMs,
  emptyCallRecord,
  extendCallRecord,
  maxRecordedCalls,
} from '#model/calls/call-record.ts'
import { describeCall } from '#model/calls/cluster-calls.ts'
import { CallRecorder } from '#node/network/calls/call-recorder.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import { endpoint, network, self } from './test-network.ts'

/** The network on which a task of the service `name` has 10.0.1.4. */
const withCaller = (name: string) =>
  network({
    ranges: [{ node: self, range: '10.0.1.128/28' }],
    services: [...network().services, { id: name, name, aliases: [] }],
    endpoints: [endpoint(3, 'ready'), { ...endpoint(4, 'ready'), serviceId: name }],
  })

const element = (from: number, port: number, packets: number, expires = '15m') =>
  `10.0.1.${from} . 10.0.1.2 . tcp . ${port} counter packets ${packets} bytes 60 timeout 15m expires ${expires}, `

class RecordingNode {
  readonly clock = new FakeClock()
  seen = ''
  refused = ''
  error: string | null = null
  runs = 0
  file: Uint8Array | null = null

  async start(...networks: OverlayNetwork[]): Promise<CallRecorder> {
    const recorder = await CallRecorder.open({
      clock: this.clock,
      log: silentLog,
      disk: {
        read: async () => this.file,
        replace: async (_path, data) => void (this.file = data),
        remove: async () => void (this.file = null),
      },
      run: async (_program, [command]) => {
        this.runs++
        return { output: command?.endsWith('seen') ? this.seen : this.refused, error: this.error }
      },
    })
    await recorder.beforeRules(networks)
    this.seen = this.refused = ''
    recorder.afterRules(networks, true)
    return recorder
  }
}

test('a call belongs to whoever had the address at its time', async () => {
  const node = new RecordingNode()
  await using recorder = await node.start(withCaller('job'))
  await node.clock.run(60_000)
  await recorder.beforeRules([withCaller('blog')])
  await node.clock.run(60_000)
  node.seen =
    element(4, 80, 1, '13m30s4ms') + element(4, 81, 1) + element(130, 82, 1) + element(99, 83, 1)
  assert.deepEqual((await recorder.read()).calls.map(describeCall), [
    'job -> web 80/tcp',
    'blog -> web 81/tcp',
    'a container -> web 82/tcp',
  ])
})

test('each try counts once, across readings and restarts, and an outage is not watched', async () => {
  const node = new RecordingNode()
  const first = await node.start(withCaller('job'))
  for (const packets of [2, 2, 5]) {
    node.refused = element(4, 80, packets, '14m')
    assert.equal((await first.read()).calls[0]?.tries, packets)
  }
  await first[Symbol.asyncDispose]()
  await (await node.start(withCaller('job')))[Symbol.asyncDispose]()

  await node.clock.run(86_400_000)
  node.refused = element(4, 80, 1)
  await using third = await node.start(withCaller('job'))
  const { calls, watchedMs, missedAtMs } = await third.read()
  assert.deepEqual([calls[0]?.tries, watchedMs, missedAtMs], [6, 900_000, null])

  node.error = 'nft: failed'
  assert.equal((await third.read()).missedAtMs, node.clock.nowMs())
  node.error = null
  assert.equal((await third.read()).missedAtMs, null)
  await third.leave()
  assert.equal(node.file, null)
})

test('a node without networks runs no program', async () => {
  const node = new RecordingNode()
  await using recorder = await node.start()
  await node.clock.run(1_800_000)
  assert.deepEqual([(await recorder.read()).watchedMs, node.runs, node.file], [1_800_000, 0, null])
})

test('a port scan displaces no other caller, and old calls expire', () => {
  const job = {
    network: 'front',
    from: 'job',
    isFromContainer: false,
    to: 'web',
    protocol: 'tcp',
    port: 80,
    isRefused: false,
    tries: 0,
    lastAtMs: 0,
  } as const
  const scan = Array.from({ length: maxRecordedCalls }, (_, port) => ({
    ...job,
    from: 'scan',
    port,
    lastAtMs: 5,
  }))
  const full = extendCallRecord(emptyCallRecord(0), {
    ...emptyCallRecord(9),
    calls: [...scan, job],
  })
  assert.deepEqual(
    [full.calls.length, full.calls.includes(job), full.missedAtMs],
    [maxRecordedCalls, true, 9],
  )
  const later = emptyCallRecord(9 + callRetentionMs)
  assert.deepEqual(extendCallRecord(full, later), later)
})
