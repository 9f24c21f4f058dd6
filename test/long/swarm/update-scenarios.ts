import type { Precision } from '#test/support/docker/swarm-snapshot.ts'
import type { ServiceOptions } from '#test/support/docker/swarm-spec.ts'
import type { ServiceScenario } from '#test/support/docker/swarm-fixture.ts'
import { fails, failsLater, finishes } from './service-scenarios.ts'

/**
 * Long enough that a task's failure is known before the next task is replaced and before the update
 * completes, even if a container takes seconds to exit.
 */
const slowUpdate = { monitorMs: 4_000, delayMs: 5_000 }
const runs = ['sleep', '3600']

/** Scenarios that update and roll back services. They do not change nodes. */
export const updateScenarios: readonly ServiceScenario[] = [
  changed('updated stop-first', { replicas: 3 }, { version: 2 }),
  changed('updated start-first', { replicas: 3, update: { order: 'start-first' } }, { version: 2 }),
  changed('updated two at a time', { replicas: 4, update: { parallelism: 2 } }, { version: 2 }),
  changed('updated all at once', { replicas: 4, update: { parallelism: 0 } }, { version: 2 }),
  changed('updated with a delay', { replicas: 2, update: { delayMs: 2_000 } }, { version: 2 }),
  changed('updated and scaled up at once', { replicas: 2 }, { version: 2, replicas: 4 }),
  changed('updated and scaled down at once', { replicas: 4 }, { version: 2, replicas: 2 }),
  changed('updated without replicas', { replicas: 0 }, { version: 2 }),
  changed('global and updated', { isGlobal: true }, { version: 2 }),
  changed('forced', { replicas: 2 }, { force: 1 }),
  changed('another label', { replicas: 2 }, { labels: { colour: 'green' } }),
  changed('another update policy', { replicas: 2 }, { update: { parallelism: 2 } }),
  changed(
    'another constraint that all meet',
    { replicas: 2 },
    { constraints: ['node.labels.x!=y'] },
  ),
  changed(
    'moved by its constraint',
    { replicas: 2, constraints: ['node.hostname==n2'] },
    { constraints: ['node.hostname==n3'] },
  ),
  changed('another restart policy', { replicas: 2 }, { restart: { on: 'on-failure' } }),
  changed(
    'fixed after a permanent failure',
    { replicas: 2, command: fails, restart: { on: 'none' } },
    { version: 2, command: runs },
  ),
  changed(
    'updated after it finished',
    // All at once, because an early exit counts as a failure and would race with the next slot.
    {
      replicas: 2,
      command: finishes,
      restart: { on: 'none' },
      update: { parallelism: 0, monitorMs: slowUpdate.monitorMs },
    },
    { version: 2 },
  ),

  failing('failing update pauses', { replicas: 3, update: { onFailure: 'pause', ...slowUpdate } }),
  failing('failing update continues', {
    replicas: 2,
    update: { onFailure: 'continue', ...slowUpdate },
  }),
  failing('failing update rolls back', {
    replicas: 3,
    update: { onFailure: 'rollback', ...slowUpdate },
  }),
  failing(
    'failing update start-first pauses',
    { replicas: 3, update: { onFailure: 'pause', order: 'start-first', ...slowUpdate } },
    failsLater,
  ),
  failing(
    'failing update start-first rolls back',
    { replicas: 3, update: { onFailure: 'rollback', order: 'start-first', ...slowUpdate } },
    failsLater,
  ),
  failing('failing update within its ratio', {
    replicas: 2,
    update: { onFailure: 'pause', ratio: 1, ...slowUpdate },
  }),
  failing('failing update beyond its ratio', {
    replicas: 4,
    update: { onFailure: 'pause', ratio: 0.4, ...slowUpdate },
  }),
  failing('failing update of a global service pauses', {
    isGlobal: true,
    update: { onFailure: 'pause', ...slowUpdate },
  }),
  failing('failing update of a global service rolls back', {
    isGlobal: true,
    update: { onFailure: 'rollback', ...slowUpdate },
  }),
  {
    name: 'fixed after an update paused',
    precision: { slots: false },
    run: async (fixture) => {
      await fixture.create({ replicas: 3, restart: { on: 'none' }, update: slowUpdate })
      await fixture.snapshot('created')
      await fixture.update({ version: 2, command: fails })
      await fixture.snapshot('failed')
      await fixture.update({ version: 3, command: runs })
      await fixture.snapshot('fixed')
    },
  },
  {
    name: 'rolled back manually, and forward again',
    run: async (fixture) => {
      await fixture.create({ replicas: 2 })
      await fixture.snapshot('created')
      await fixture.update({ version: 2 })
      await fixture.snapshot('updated')
      await fixture.rollBack()
      await fixture.snapshot('rolled back')
      await fixture.rollBack()
      await fixture.snapshot('forward again')
    },
  },
  {
    name: 'rolled back manually from a pause',
    precision: { slots: false },
    run: async (fixture) => {
      await fixture.create({ replicas: 3, restart: { on: 'none' }, update: slowUpdate })
      await fixture.snapshot('created')
      await fixture.update({ version: 2, command: fails })
      await fixture.snapshot('failed')
      await fixture.rollBack()
      await fixture.snapshot('rolled back')
    },
  },
  {
    name: 'rolled back manually to a failing spec',
    precision: { slots: false },
    run: async (fixture) => {
      const options = { replicas: 2, command: fails, restart: { on: 'none' } } as const
      await fixture.create({ ...options, rollback: slowUpdate })
      await fixture.snapshot('created')
      await fixture.update({ version: 2, command: runs })
      await fixture.snapshot('updated')
      await fixture.rollBack()
      await fixture.snapshot('rolled back')
    },
  },
  {
    name: 'rolled back manually to another number of replicas',
    run: async (fixture) => {
      await fixture.create({ replicas: 1 })
      await fixture.snapshot('created')
      await fixture.update({ replicas: 3 })
      await fixture.snapshot('scaled')
      await fixture.rollBack()
      await fixture.snapshot('rolled back')
    },
  },
  {
    name: 'another update while one runs',
    precision: { slots: false },
    run: async (fixture) => {
      await fixture.create({ replicas: 3, update: { delayMs: 10_000, monitorMs: 10_000 } })
      await fixture.snapshot('created')
      await fixture.update({ version: 2 })
      await fixture.until('one task is replaced', ({ versions }) => versions === 'V=1 x2, V=2')
      await fixture.update({ version: 3, update: {} })
      await fixture.snapshot('updated')
    },
  },
  {
    name: 'start-first where every node is full',
    precision: { slots: false },
    run: async (fixture) => {
      await fixture.create({ replicas: 3, maxPerNode: 1, update: { order: 'start-first' } })
      await fixture.snapshot('created')
      await fixture.update({ version: 2 })
      await fixture.snapshot('updated', { orAfterMs: 15_000 })
    },
  },
  {
    name: 'an update that fits no node, with a deadline',
    precision: { slots: false },
    run: async (fixture) => {
      const labels = { 'mesh.update.deadline': '3s' }
      await fixture.create({ replicas: 2, labels })
      await fixture.snapshot('created')
      await fixture.update({ version: 2, constraints: ['node.labels.x==y'] })
      await fixture.snapshot('stuck', { orAfterMs: 15_000 })
    },
  },
]

function changed(name: string, options: ServiceOptions, change: ServiceOptions): ServiceScenario {
  return {
    name,
    precision: { placed: placedAs(options), slots: change.replicas === undefined },
    run: async (fixture) => {
      await fixture.create(options)
      await fixture.snapshot('created')
      await fixture.update(change)
      await fixture.snapshot('updated')
    },
  }
}

/** With start-first, a new task's node depends on the old tasks that remain, and so on chance. */
function placedAs({ constraints, update }: ServiceOptions): NonNullable<Precision['placed']> {
  if (constraints !== undefined) return 'by name'
  return update?.order === 'start-first' ? 'in total' : 'unnamed'
}

function failing(
  name: string,
  options: ServiceOptions,
  command: readonly string[] = fails,
): ServiceScenario {
  return {
    name,
    precision: { placed: 'in total', slots: false },
    run: async (fixture) => {
      await fixture.create({ ...options, restart: { on: 'none' } })
      await fixture.snapshot('created')
      await fixture.update({ version: 2, command })
      await fixture.snapshot('failed')
    },
  }
}
