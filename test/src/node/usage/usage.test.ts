import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { parseEngineStats, readContainer, readMachine } from '#node/usage/usage-counters.ts'
import { UsageSampler } from '#node/usage/usage-sampler.ts'
import type { TaskRecord } from '#model/observed.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'

function createRoot(files: Readonly<Record<string, string>>) {
  const root = mkdtempDisposableSync(join(tmpdir(), 'mesh-usage-'))
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root.path, path)), { recursive: true })
    writeFileSync(join(root.path, path), text)
  }
  return root
}

test("reads a container's cgroup of version 2, also if its process is in one below it", () => {
  const scope = 'sys/fs/cgroup/system.slice/docker-abc.scope'
  using root = createRoot({
    'proc/7/cgroup': '0::/system.slice/docker-abc.scope/init.scope\n',
    [`${scope}/cpu.stat`]: 'usage_usec 2500000\nuser_usec 1\n',
    [`${scope}/memory.current`]: '5000\n',
    [`${scope}/memory.stat`]: 'active_file 1\ninactive_file 1000\n',
  })
  assert.deepEqual(readContainer(7, 'abc', root.path), { cpuMs: 2500, memoryBytes: 4000 })
  assert.equal(readContainer(7, 'another', root.path), null)
  assert.equal(readContainer(8, 'abc', root.path), null)
})

test("reads a container's cgroups of version 1", () => {
  using root = createRoot({
    'proc/7/cgroup': '4:memory:/docker/abc\n2:cpu,cpuacct:/docker/abc\n0::/docker/abc\n',
    'sys/fs/cgroup/cpu,cpuacct/docker/abc/cpuacct.usage': '3000000000\n',
    'sys/fs/cgroup/memory/docker/abc/memory.usage_in_bytes': '5000\n',
    'sys/fs/cgroup/memory/docker/abc/memory.stat': 'inactive_file 1\ntotal_inactive_file 2000\n',
  })
  assert.deepEqual(readContainer(7, 'abc', root.path), { cpuMs: 3000, memoryBytes: 3000 })
})

test('idle and iowait are not busy, and available memory is not used', () => {
  using root = createRoot({
    'proc/stat': 'cpu  10 1 5 70 10 1 2 1 4 0\ncpu0 1\ncpu1 1\nintr 9\n',
    'proc/meminfo': 'MemTotal:  100 kB\nMemFree:  10 kB\nMemAvailable:  60 kB\n',
  })
  const expected = { busyTicks: 20, allTicks: 100, cpus: 2 }
  const memory = { memoryBytes: 40 * 1024, totalMemoryBytes: 100 * 1024 }
  assert.deepEqual(readMachine(root.path), { ...expected, ...memory })
  assert.equal(readMachine(join(root.path, 'absent')), null)
})

test('asks the engine about a container that it cannot see, once for all callers', async () => {
  const clock = new FakeClock()
  const node = new FakeMesh(clock, ['n1'])
  const record = { state: 'running', pid: process.pid, containerId: 'hidden' } as TaskRecord
  const { catalog, observed } = node.view()
  const tasks = new Map([[node.self, new Map([['t1', record]])]])
  const view = () => ({ catalog, observed: { ...observed, tasks } })
  let calls = 0
  let isHung = false
  const readStats = async () => {
    calls++
    if (isHung) await new Promise(() => {})
    return {
      cpu_stats: { cpu_usage: { total_usage: clock.monotonicMs() * 0.25e6 } },
      memory_stats: { usage: 5000, stats: { inactive_file: 1000 } },
    }
  }
  const sampler = new UsageSampler({ clock, node, view, log: silentLog }, readStats)
  const expected = { Cpus: 0.25, MemoryBytes: 4000 }
  const reads = Promise.all([sampler.read(), sampler.read()])
  await clock.run(600)
  for (const usage of [...(await reads), await sampler.read()]) {
    assert.deepEqual(usage.tasks.get('t1'), expected)
  }
  await clock.run(10_000)
  assert.equal(calls, 2, 'a pair of samples, and none without a request')

  isHung = true
  const late = sampler.read()
  await clock.run(2100)
  assert.deepEqual((await late).tasks.get('t1'), expected)
})

test('without the memory controller, CPU is measured, and memory is that of the processes', () => {
  using root = createRoot({
    'proc/7/cgroup': '0::/abc\n',
    'proc/7/status': 'VmRSS: 3 kB\n',
    'proc/8/cgroup': '2:cpuacct:/abc\n',
    'proc/8/status': 'VmRSS: 1 kB\n',
    'sys/fs/cgroup/abc/cpu.stat': 'usage_usec 2000\n',
    'sys/fs/cgroup/abc/cgroup.procs': '7\n8\n',
    'sys/fs/cgroup/cpuacct/abc/cpuacct.usage': '2000000\n',
    'sys/fs/cgroup/cpuacct/abc/cgroup.procs': '7\n8\n',
  })
  for (const pid of [7, 8]) {
    assert.deepEqual(readContainer(pid, 'abc', root.path), { cpuMs: 2, memoryBytes: 4096 })
  }
  const stats = { cpu_stats: { cpu_usage: { total_usage: 2e6 } }, memory_stats: {} }
  assert.equal(parseEngineStats(stats)?.cpuMs, 2)
})
