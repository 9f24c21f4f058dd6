import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { maxOomServices } from '#model/observed.ts'
import { kernelOomCounters, type OomCounters } from '#node/agent/oom-counters.ts'
import { FakeEngine } from '#test/support/fakes/fake-engine.ts'
import { AgentFixture } from './agent-fixture.ts'

const hourMs = 3_600_000

/** The kernel's counters. That of a container ends with the container. */
class FakeKernel implements OomCounters {
  readonly engine = new FakeEngine()
  containerReads = 0
  #machineKills = 40
  readonly #kills = new Map<string, number>()

  /** Kills a process of a container, or of another program of the machine. */
  kill(containerId = ''): void {
    this.#machineKills++
    this.#kills.set(containerId, (this.#kills.get(containerId) ?? 0) + 1)
  }

  ofMachine(): number {
    return this.#machineKills
  }

  ofContainer(_pid: number, id: string): () => number | null {
    return () => {
      this.containerReads++
      return this.engine.containers.get(id)?.state.running ? (this.#kills.get(id) ?? 0) : null
    }
  }
}

/** Starts an agent with the task t1 of the service `jobs` in c1, which has a limit, and t2 of `web` in c2. */
async function start(kernel = new FakeKernel()) {
  const fixture = new AgentFixture(kernel.engine, { oomCounters: kernel })
  await fixture.start()
  const Spec = { ContainerSpec: { Image: 'nginx' }, Resources: { Limits: { MemoryBytes: 64 } } }
  await fixture.assign('t1', { ServiceID: 'jobs', Spec })
  await fixture.assign('t2', { ServiceID: 'web' })

  const killsAfter = async (delayMs = 35_000): Promise<string[]> => {
    await fixture.clock.run(delayMs)
    const kills = fixture.node()?.oomKills ?? []
    return kills.map(({ service, count, limitBytes }) => `${count} of ${service} at ${limitBytes}`)
  }
  return { fixture, kernel, engine: kernel.engine, killsAfter }
}

test('the kills of child processes are counted without an event, and outlast their task by a day', async () => {
  const { fixture, kernel, killsAfter } = await start()
  kernel.kill('c1')
  assert.deepEqual(await killsAfter(5000), ['1 of jobs at 64'])
  await fixture.clock.run(hourMs)
  for (const id of ['c1', 'c1', 'c2', '']) kernel.kill(id)
  assert.deepEqual(await killsAfter(), ['3 of jobs at 64', '1 of web at 0'])

  fixture.engine.exit('c1', 0)
  await fixture.withdraw('t1')
  assert.deepEqual(await killsAfter(22.9 * hourMs), ['3 of jobs at 64', '1 of web at 0'])
  assert.deepEqual(await killsAfter(0.5 * hourMs), ['2 of jobs at 64', '1 of web at 0'])
  assert.deepEqual(await killsAfter(hourMs), [])
})

test('without a kill on the machine, no cgroup is read', async () => {
  const { kernel, killsAfter } = await start()
  kernel.containerReads = 0
  assert.deepEqual([await killsAfter(), kernel.containerReads], [[], 0])
})

test('a series of kills changes the gossiped record only every 30 s', async () => {
  const { kernel, killsAfter } = await start()
  const reports = new Set<string>()
  for (let kills = 0; kills < 12; kills++) {
    kernel.kill('c1')
    reports.add((await killsAfter(5000)).join())
  }
  assert.deepEqual([...reports], ['1 of jobs at 64', '7 of jobs at 64'])
  assert.deepEqual(await killsAfter(), ['12 of jobs at 64'])
})

test("the kill of a main process counts once, also without the engine's flag", async () => {
  const { fixture, kernel, engine, killsAfter } = await start()
  kernel.kill('c2')
  engine.exit('c2', 137)
  // This kill is read from the cgroup before the container exits.
  kernel.kill('c1')
  await fixture.clock.run(5000)
  engine.change('c1', { running: false, exitCode: 137, isOutOfMemory: true })
  assert.deepEqual(await killsAfter(), ['1 of jobs at 64', '1 of web at 0'])
})

test('the kill of a child counts if its parent then exits with another code', async () => {
  const { kernel, engine, killsAfter } = await start()
  kernel.kill('c1')
  engine.change('c1', { running: false, exitCode: 1, isOutOfMemory: true })
  assert.deepEqual(await killsAfter(), ['1 of jobs at 64'])
})

test("a SIGKILL is no OOM kill if the machine's kills are old, or belong to another task", async () => {
  const { fixture, kernel, engine, killsAfter } = await start()
  kernel.kill()
  await fixture.clock.run(60_000)
  kernel.kill('c1')
  engine.exit('c2', 137)
  assert.deepEqual(await killsAfter(), ['1 of jobs at 64'])
})

test("another program's kill is not given to a task that fails, or that the agent stops", async () => {
  const { fixture, kernel, engine, killsAfter } = await start()
  await fixture.assign('t2', { ServiceID: 'web', DesiredState: 'shutdown' })
  kernel.kill()
  engine.exit('c1', 1)
  engine.exit('c2', 137)
  assert.deepEqual(await killsAfter(), [])
})

test('a new daemon does not count the kills from before its start', async () => {
  const former = await start()
  former.kernel.kill('c1')
  await former.fixture.agent.stop()

  const { kernel, killsAfter } = await start(former.kernel)
  kernel.kill('c1')
  assert.deepEqual(await killsAfter(), ['1 of jobs at 64'])
})

test('the record keeps the services with the latest kills', async () => {
  const { fixture, kernel, killsAfter } = await start()
  for (let at = 3; at <= maxOomServices + 3; at++) {
    await fixture.assign(`t${at}`, { ServiceID: `s${at}` })
    kernel.kill(`c${at}`)
  }
  const kills = await killsAfter()
  assert.deepEqual([kills.length, kills[0]], [maxOomServices, '1 of s4 at 0'])
})

test("the kernel's counters are read with both versions of cgroups", (t) => {
  const root = mkdtempSync(join(tmpdir(), 'oom-'))
  t.after(() => rmSync(root, { recursive: true }))
  const files = {
    'proc/vmstat': 'pgfault 9\noom_kill 7\n',
    'proc/1/cgroup': '5:cpu,cpuacct:/docker/abc\n4:memory:/docker/abc\n0::/docker/abc\n',
    'sys/fs/cgroup/memory/docker/abc/memory.oom_control': 'oom_kill_disable 0\noom_kill 2\n',
    'proc/2/cgroup': '0::/system.slice/docker-def.scope/init.scope\n',
    'sys/fs/cgroup/system.slice/docker-def.scope/memory.events': 'oom 9\noom_kill 3\n',
  }
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), text)
  }

  const counters = kernelOomCounters(root)
  assert.equal(counters.ofMachine(), 7)
  assert.equal(counters.ofContainer(1, 'abc')(), 2)
  assert.equal(counters.ofContainer(2, 'def')(), 3)
  assert.equal(counters.ofContainer(2, 'abc')(), null)
})
