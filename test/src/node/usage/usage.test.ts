import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { Cgroups } from '#platform/kernel/cgroups.ts'
import { parseEngineStats, readMachineCpu, readMachineMemory } from '#node/usage/usage-counters.ts'
import { usageBetween } from '#node/usage/usage-sample.ts'
import { UsageSampler, type SampledEngine } from '#node/usage/usage-sampler.ts'
import type { TaskRecord } from '#model/observed.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { containerId, KernelFiles, mib } from './kernel-files.ts'

const [task, db, foreign] = ['a', 'b', 'c'].map(containerId) as [string, string, string]
const step = 'x'.repeat(25)

/** Creates a sampler of a node with the task `t1`, whose process is 7. */
function createSampler({ root }: KernelFiles, engine: Partial<SampledEngine> = {}) {
  const clock = new FakeClock()
  const node = new FakeMesh(clock, ['n1'])
  const record = { state: 'running', pid: 7, containerId: task } as TaskRecord
  const { catalog, observed } = node.view()
  const tasks = new Map([[node.self, new Map([['t1', record]])]])
  const view = () => ({ catalog, observed: { ...observed, tasks } })
  const sampler = new UsageSampler(
    { clock, node, view, log: silentLog, root },
    { stats: () => assert.fail('asked'), names: async () => new Map([[db, 'db']]), ...engine },
  )
  return { clock, sampler }
}

const layouts = {
  systemd: {
    container: (id: string) => `/system.slice/docker-${id}.scope`,
    build: `/system.slice/system.slice:docker:${step}`,
  },
  cgroupfs: { container: (id: string) => `/docker/${id}`, build: `/docker/buildkit/${step}` },
}

for (const version of [1, 2] as const) {
  for (const [driver, { container, build }] of Object.entries(layouts)) {
    test(`splits a machine into tasks, containers, builds and the rest: cgroups ${version}, ${driver}`, async () => {
      using files = new KernelFiles(version)
      const { clock, sampler } = createSampler(files)
      files.setCgroup(container(task), { cpuMs: 5000, usedMib: 10 })
      files.setCgroup(container(db), { usedMib: 50 })
      files.setCgroup(container(foreign), { usedMib: 7 })
      const before = await sampler.sample()

      clock.advance(10_000)
      files.setCpu(15_000, 11_000)
      files.setCgroup(container(task), { cpuMs: 6000, usedMib: 15, activeMib: 5, inactiveMib: 9 })
      files.setCgroup(container(db), { cpuMs: 2000, usedMib: 50 })
      files.setCgroup(build, { cpuMs: 9000, usedMib: 100 })
      const { tasks, others } = usageBetween(before, await sampler.sample())

      assert.deepEqual([...tasks], [['t1', { Cpus: 0.1, MemoryBytes: 20 * mib }]])
      assert.deepEqual(others, [
        { Kind: 'container', Name: 'db', Usage: { Cpus: 0.2, MemoryBytes: 50 * mib } },
        { Kind: 'builds', Name: '', Usage: { Cpus: 0.9, MemoryBytes: 100 * mib } },
        { Kind: 'rest', Name: '', Usage: { Cpus: 0.3, MemoryBytes: 130 * mib } },
      ])
    })
  }

  test(`a task shows the way to the containers below another parent: cgroups ${version}`, async () => {
    using files = new KernelFiles(version)
    const { sampler } = createSampler(files)
    files.setProcess(7, `/apps/${task}/init.scope`)
    files.setCgroup(`/apps/${task}`, { usedMib: 10 })
    files.setCgroup(`/apps/${db}`, { cpuMs: 9e6, usedMib: 50 })
    const { tasks, containers } = await sampler.sample()
    assert.deepEqual([[...tasks.keys()], [...containers.keys()]], [['t1'], [db]])
  })

  test(`a limit above the daemon and its tasks is the machine's memory: cgroups ${version}`, async () => {
    using files = new KernelFiles(version)
    files.setCgroup('/system.slice', { usedMib: 600, activeMib: 30, limitMib: 700 })
    files.setCgroup('/system.slice/meshd.service', { usedMib: 100, limitMib: 200 })
    const memoryWithTaskIn = async (path: string) => {
      files.setCgroup(path, { usedMib: 1 })
      const { memory } = await createSampler(files).sampler.sample()
      files.removeCgroup(path)
      return [memory?.usedBytes, memory?.totalBytes].map((bytes = 0) => bytes / mib)
    }
    assert.deepEqual(await memoryWithTaskIn(layouts.systemd.container(task)), [600, 700])
    assert.deepEqual(await memoryWithTaskIn(layouts.cgroupfs.container(task)), [300, 1000])
  })
}

test('a hung engine does not hold up a sample, whose containers then have their short ids', async () => {
  using files = new KernelFiles(2)
  let calls = 0
  const { clock, sampler } = createSampler(files, { names: () => new Promise(() => calls++) })
  files.setCgroup(`/docker/${db}`, { usedMib: 50 })
  for (let round = 0; round < 2; round++) {
    const [sample] = await Promise.all([sampler.sample(), clock.run(600)])
    assert.equal(usageBetween(null, sample).others[0]?.Name, 'bbbbbbbbbbbb')
  }
  assert.equal(calls, 1)
})

test('idle and iowait are not busy, and available memory is not used', () => {
  using files = new KernelFiles(2)
  files.write({ 'proc/stat': 'cpu  10 1 5 70 10 1 2 1 4 0\ncpu0 1\ncpu1 1\nintr 9\n' })
  files.setMemory({ usedMib: 40, totalMib: 100, waitedMs: 7 })
  assert.deepEqual(readMachineCpu(files.root), { busyTicks: 20, allTicks: 100, cpus: 2 })
  const memory = { usedBytes: 40 * mib, totalBytes: 100 * mib, waitedMs: 7 }
  assert.deepEqual(readMachineMemory(files.root), memory)

  const absent = join(files.root, 'absent')
  assert.deepEqual([readMachineCpu(absent), readMachineMemory(absent)], [null, null])
})

test('without pressure stall information, major page faults stand for the wait for memory', () => {
  using files = new KernelFiles(1)
  files.remove('proc/pressure')
  files.write({ 'proc/vmstat': 'pgfault 900\npgmajfault 50\n' })
  assert.equal(readMachineMemory(files.root)?.waitedMs, 100)
})

test('asks the engine about a container that it cannot see, once for all callers', async () => {
  using files = new KernelFiles(2)
  let calls = 0
  let isHung = false
  const stats = async (): Promise<unknown> => {
    calls++
    if (isHung) await new Promise(() => {})
    return {
      cpu_stats: { cpu_usage: { total_usage: clock.monotonicMs() * 0.25e6 } },
      memory_stats: { usage: 5000, stats: { inactive_file: 1000 } },
    }
  }
  const { clock, sampler } = createSampler(files, { stats })
  const expected = { Cpus: 0.25, MemoryBytes: 4000 }
  const reads = Promise.all([sampler.read(), sampler.read()])
  await clock.run(600)
  for (const usage of [...(await reads), await sampler.read()]) {
    assert.deepEqual(usage.tasks.get('t1'), expected)
  }
  await clock.run(10_000)
  await sampler.sample()
  assert.equal(calls, 2, 'a pair of samples for a request, and none for the history')

  isHung = true
  const late = sampler.read()
  await clock.run(2100)
  assert.deepEqual((await late).tasks.get('t1'), expected)
})

test('without the memory controller, CPU is measured, and memory is that of the processes', () => {
  for (const version of [1, 2] as const) {
    using files = new KernelFiles(version)
    files.write({
      'proc/7/status': 'VmRSS: 3 kB\n',
      'proc/8/status': 'VmRSS: 1 kB\n',
      'sys/fs/cgroup/abc/cpu.stat': 'usage_usec 2000\n',
      'sys/fs/cgroup/abc/cgroup.procs': '7\n8\n',
      'sys/fs/cgroup/cpu,cpuacct/abc/cpuacct.usage': '2000000\n',
      'sys/fs/cgroup/cpu,cpuacct/abc/cgroup.procs': '7\n8\n',
    })
    const cgroups = new Cgroups(files.root)
    assert.deepEqual(cgroups.read('/abc'), { cpuMs: 2, memoryBytes: 4096 })
    assert.equal(cgroups.read('/gone'), null)
  }
  const stats = { cpu_stats: { cpu_usage: { total_usage: 2e6 } }, memory_stats: {} }
  assert.equal(parseEngineStats(stats)?.cpuMs, 2)
})
