import assert from 'node:assert/strict'
import { test } from 'node:test'
import { generateId } from '#mesh/base/ids.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { serviceByName } from '#model/service.ts'
import { tasksOf } from '#model/task.ts'
import { createService } from '#test/support/api-writes.ts'
import { firstSeed } from '../support/failed-seeds.ts'
import { describeTask } from './control/checker.ts'
import type { Commit } from './control/committed-log.ts'
import { FaultInjector } from './control/fault-injector.ts'
import { ControlWorld } from './control/world.ts'

const seeds = Number(process.env['MESH_SIM_CONTROL_SEEDS'] ?? 3)
const periodMs = 20_000

const TaskTemplate = { ContainerSpec: { Image: 'once-1' }, RestartPolicy: { Delay: 1e9 } }
const specs: readonly ServiceSpec[] = [
  {
    Name: 'cron',
    Labels: { 'mesh.job.schedule': '*/20 * * * * *', 'mesh.job.concurrency': 'replace' },
    TaskTemplate,
    Mode: { ReplicatedJob: {} },
  },
  {
    Name: 'batch',
    TaskTemplate,
    Mode: { ReplicatedJob: { TotalCompletions: 30, MaxConcurrent: 2 } },
  },
  { Name: 'setup', TaskTemplate, Mode: { GlobalJob: {} } },
]

/** Watches the tasks that are committed, without reading the status that the leader keeps. */
class JobChecker {
  /** For each run of `cron`, the period in which its first task was created, by the leader's clock. */
  readonly periods = new Map<number, number>()
  readonly #world: ControlWorld
  readonly #completed = new Set<string>()

  constructor(world: ControlWorld) {
    this.#world = world
    world.log.onCommit((commit) => this.#check(commit))
  }

  #check({ before, after }: Commit): void {
    const runnable = new Set<string>()
    for (const task of tasksOf(after)) {
      const run = task.body.JobIteration?.Index ?? -1
      const slot = `${task.serviceName} ${run} ${task.slot || task.node}`
      const isNew = before.get('task', task.id) === undefined
      if (isNew && this.#completed.has(slot)) {
        this.#world.report('completed once', describeTask(task))
      }
      if (task.state === 'complete') this.#completed.add(slot)
      if (task.isRunnable && runnable.has(slot)) {
        this.#world.report('one task per slot', describeTask(task))
      }
      if (task.isRunnable) runnable.add(slot)
      if (task.serviceName === 'cron' && !this.periods.has(run)) {
        this.periods.set(run, Math.floor(task.createdAtMs / periodMs))
      }
    }
    const active = [...runnable].filter((slot) => slot.startsWith('batch'))
    if (active.length > 2) this.#world.report('concurrency', active.join('; '))
  }
}

for (let seed = firstSeed; seed < firstSeed + seeds; seed++) {
  test(`jobs complete, and each scheduled time starts one run, under faults (seed ${seed})`, async () => {
    const world = new ControlWorld(seed)
    const { clock, log, random } = world
    const checker = new JobChecker(world)
    const faults = new FaultInjector(world)
    const changes = specs.flatMap((spec) => createService(world.manager, generateId(random), spec))
    log.append({ request: 'operator', atMs: clock.nowMs(), changes })
    await clock.run(5000)
    faults.start()
    await clock.run(180_000)
    faults.heal()
    await clock.run(60_000)
    const healedRuns = checker.periods.size
    await clock.run(10 * periodMs)

    assert.deepEqual(world.violations, [])
    assert.ok(world.raft.elections > 2, `${world.raft.elections} elections`)
    const periods = [...checker.periods.values()]
    assert.deepEqual(
      periods,
      [...new Set(periods)].sort((left, right) => left - right),
    )
    const healed = periods.slice(healedRuns)
    assert.ok(healed.length >= 9, `${healed.length} runs without faults`)
    assert.deepEqual(
      healed,
      healed.map((_, at) => (healed[0] ?? 0) + at),
    )
    for (const [name, slots] of [
      ['batch', 30],
      ['setup', 6],
    ] as const) {
      assert.equal(serviceByName(log.catalog, name)?.body.JobStatus?.State, 'completed', name)
      const complete = tasksOf(log.catalog).filter(
        (task) => task.serviceName === name && task.state === 'complete',
      )
      assert.equal(new Set(complete.map((task) => task.slot || task.node)).size, slots, name)
    }
  })
}
