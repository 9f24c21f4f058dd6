// From the kernel's files to the log, the history, the doctor's finding and the alert.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { doctorChecks } from '#api/doctor/checks.ts'
import { clusterConditions } from '#manager/health/alert-rules.ts'
import { isCondition } from '#manager/health/condition.ts'
import { silentLog } from '#mesh/base/log.ts'
import type { Json } from '#mesh/base/json.ts'
import type { Overload } from '#model/observed.ts'
import { tasksOf } from '#model/task.ts'
import { UsageRecorder } from '#node/usage/usage-recorder.ts'
import { UsageSampler } from '#node/usage/usage-sampler.ts'
import { diagnose, examinationOf } from '#test/support/fakes/examination.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { decodeNodeRecord } from '#wire/records.ts'
import { containerId, KernelFiles, mib } from './kernel-files.ts'

const ids = { hog: containerId('a'), web: containerId('b'), db: containerId('c') }
const names = async () => new Map([[ids.db, 'db']])
const checkMs = 5000
const hourMs = 3_600_000

/** What each user takes. The rest of the machine always has 100 MiB. */
interface Moment {
  readonly mib?: Partial<Record<keyof typeof ids, number>>
  readonly cpus?: Partial<Record<keyof typeof ids, number>>
  /** The share of the time for which processes wait for memory. */
  readonly waitShare?: number
}

/** Starts n1 with 1000 MiB, the services `hog` and `web`, and the container `db`. Only `web` has limits. */
function startNode() {
  const files = new KernelFiles(2)
  const clock = new FakeClock()
  const cluster = new FakeCluster()
  const self = cluster.addNode('n1')
  const Resources = { Limits: { MemoryBytes: 900 * mib, NanoCPUs: 2e9 } }
  cluster.addService('hog')
  cluster.addService('web', { TaskTemplate: { ContainerSpec: { Image: 'web' }, Resources } })
  cluster.converge()
  for (const { id, serviceName } of tasksOf(cluster.catalog)) {
    const { node, record } = cluster.records.get(id) ?? assert.fail()
    const container = ids[serviceName as keyof typeof ids]
    cluster.records.set(id, { node, record: { ...record, containerId: container } })
  }

  const logged: string[] = []
  const warn = (fields: object, text: string) => logged.push(`${text} ${JSON.stringify(fields)}`)
  const log = { ...silentLog, warn, debug: (fields: object) => assert.fail(JSON.stringify(fields)) }
  const deps = { clock, log, node: { self }, view: () => cluster.view, root: files.root }
  const sampler = new UsageSampler(deps, { stats: () => assert.fail(), names })
  const recorder = new UsageRecorder(deps, sampler)

  let delayMs = 0
  let checked = Promise.withResolvers<void>()
  const published = new Set<string>()
  const publish = (overloads: readonly Overload[]): void => {
    const json = JSON.stringify({ ...cluster.nodeRecords.get(self), overloads })
    published.add(JSON.stringify(overloads))
    cluster.nodeRecords.set(self, decodeNodeRecord(JSON.parse(json) as Json) ?? assert.fail(json))
    checked.resolve()
  }
  const stop = recorder.start(() => delayMs, publish)

  const totals = { hog: 0, web: 0, db: 0, waitedMs: 0 }
  const check = async ({ mib: used, cpus = {}, waitShare = 0 }: Moment): Promise<void> => {
    const memory = { hog: 10, web: 20, db: 30, ...used }
    for (const name of ['hog', 'web', 'db'] as const) {
      totals[name] += (cpus[name] ?? 0) * checkMs
      const path = `/docker/${ids[name]}`
      if (memory[name] === 0) files.removeCgroup(path)
      else files.setCgroup(path, { cpuMs: totals[name], usedMib: memory[name] })
    }
    totals.waitedMs += waitShare * checkMs
    files.setCpu(totals.hog + totals.web + totals.db, clock.monotonicMs() + checkMs)
    files.setMemory({ ...totals, usedMib: 100 + memory.hog + memory.web + memory.db })
    checked = Promise.withResolvers()
    clock.advance(checkMs)
    await checked.promise
    await clock.run(0)
  }
  const factsAfter = (ms: number) =>
    examinationOf({ view: cluster.view, nowMs: clock.nowMs() + ms })

  return {
    clock,
    logged,
    published,
    recorder,
    sampler,
    async run(seconds: number, moment: Moment = {}) {
      for (let ms = 0; ms < seconds * 1000; ms += checkMs) await check(moment)
    },
    async stall(ms: number, moment: Moment = {}) {
      delayMs = ms
      await check(moment)
      delayMs = 0
    },
    findings: (laterMs = 0) =>
      diagnose(doctorChecks, factsAfter(laterMs)).Findings.flatMap(({ Check, Problem, Remedy }) =>
        Check === 'nodes' ? `${Problem.replaceAll(/\d\d:\d\d/g, 'T')} → ${Remedy}` : [],
      ),
    alerts: (laterMs = 0) =>
      [...clusterConditions({ ...factsAfter(laterMs), explanations: new Map() })]
        .flat()
        .flatMap((it) => (it.kind === 'overload' && isCondition(it) ? it.what : [])),
    [Symbol.dispose]() {
      stop()
      files[Symbol.dispose]()
    },
  }
}

const shortage: Moment = { mib: { hog: 830 }, waitShare: 0.5 }

async function cureOf(used: NonNullable<Moment['mib']>): Promise<string> {
  using node = startNode()
  await node.run(10, { mib: used, waitShare: 0.5 })
  return node.findings().join().split(' → ')[1] ?? ''
}

test('a shortage is logged once, and the doctor names its culprit for a day', async () => {
  using node = startNode()
  await node.run(10)
  await node.run(60, shortage)
  await node.run(10, { mib: { hog: 0 } })

  const users =
    'hog.1 had 830 of 1000 MiB and no limit, the rest of the machine 100 MiB, container db 30 MiB'
  assert.deepEqual(node.logged, [`the machine is short of memory {"users":"${users}"}`])
  const [finding = '', ...others] = node.findings(23 * hourMs)
  assert.ok(finding.startsWith(`node n1 was short of memory from T to T UTC: ${users} → `), finding)
  assert.match(finding, /`meshctl service update --limit-memory SIZE hog`/)
  assert.deepEqual([others, node.alerts(), node.findings(24 * hourMs)], [[], [], []])
  assert.equal(node.published.size, 3, 'none, the start and the end')
})

test('a task is named although it was killed before the shortage was noticed', async () => {
  using node = startNode()
  await node.run(10)
  await node.run(5, { mib: { hog: 830 } })
  await node.run(5, { mib: { hog: 0 }, waitShare: 0.5 })
  assert.match(node.findings().join(), /: hog\.1 had 830 of 1000 MiB/)
})

test('a full machine, a busy machine and a container at its own limit are no overload', async () => {
  using node = startNode()
  await node.run(20, { mib: { web: 500 }, waitShare: 0.9 })
  await node.run(20, { mib: { db: 850 }, waitShare: 0.02 })
  await node.stall(2000, { cpus: { hog: 2 } })
  assert.deepEqual([node.logged, node.findings()], [[], []])
})

test('the cure fits the largest user without a limit', async () => {
  assert.match(await cureOf({ db: 850 }), /^on n1, run `docker update --memory SIZE .* db`/)
  assert.match(await cureOf({ web: 550, hog: 300 }), /--limit-memory SIZE hog`/)
  assert.match(await cureOf({ web: 800, hog: 50 }), /^lower the memory limits/)
})

test('a stall names the largest users of CPU, and blames nobody on an idle machine', async () => {
  using node = startNode()
  await node.run(5)
  await node.stall(8000, { cpus: { hog: 1.5, db: 0.25 } })
  const users = 'hog.1 had 1.5 of 2 CPUs and no limit, container db 0.25 CPUs'
  assert.deepEqual(node.logged, [`the daemon has stalled {"stalledMs":8000,"users":"${users}"}`])
  assert.match(
    node.findings().join(),
    /^node n1 stalled for 8 s at T UTC: hog.*--limit-cpu CPUS hog`$/,
  )

  await node.run(70)
  await node.stall(6000, { cpus: { hog: 0.1 } })
  assert.match(node.findings().join(), /6 s .*\(2 times in the last day\).* → look for a pause/)
})

test('the third shortage of a day raises an alert for an hour', async () => {
  using node = startNode()
  for (let count = 0; count < 3; count++) {
    assert.deepEqual(node.alerts(), [])
    await node.run(65)
    await node.run(5, shortage)
  }
  assert.match(node.alerts().join(), /^node n1 was short of memory .*\(3 times in the last day\)$/)
  assert.deepEqual(node.alerts(hourMs), [])
})

test('a lasting shortage raises an alert, and adds little work and gossip', async (context) => {
  using node = startNode()
  await node.run(5)
  const samples = context.mock.method(node.sampler, 'sample')
  await node.run(240, shortage)
  assert.deepEqual(node.alerts(), [])
  await node.run(120, shortage)
  assert.equal(node.alerts().length, 1)
  assert.deepEqual([samples.mock.callCount(), node.published.size, node.logged.length], [6, 7, 1])
})

test('the history has the peak of each five minutes, also of a task that has ended', async () => {
  using node = startNode()
  await node.run(65, { cpus: { hog: 0.5 } })
  await node.run(5, { mib: { hog: 400 } })
  await node.run(300, { mib: { hog: 0 } })

  const nowMs = node.clock.monotonicMs()
  const { Cpus, MemoryBytes } = node.recorder.history.ofService('hog', nowMs)
  assert.deepEqual(Cpus.Total.slice(-3), [null, 0.5, null])
  assert.equal(Math.round((MemoryBytes.Total.at(-2) ?? 0) / mib), 400)
  const { Total, Largest } = node.recorder.history.ofMachine(nowMs).MemoryBytes
  const totalMib = Total.slice(-2).map((bytes) => Math.round((bytes ?? 0) / mib))
  assert.deepEqual(totalMib, [550, 150])
  const names = Largest.map(({ Kind, Name }) => `${Kind} ${Name}`)
  assert.deepEqual(names, ['service hog', 'rest ', 'container db'])
})
