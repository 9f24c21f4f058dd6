import type { ServiceOptions } from '#test/support/docker/swarm-spec.ts'
import type { ServiceScenario } from '#test/support/docker/swarm-fixture.ts'

/** A command that fails at once. */
export const fails = ['sh', '-c', 'exit 3']
/** A command that fails only after its task has been seen running. */
export const failsLater = ['sh', '-c', 'sleep 1.5; exit 3']
/** A command that succeeds at once. */
export const finishes = ['true']

/** Scenarios that create, scale and restart services. They do not change nodes. */
export const serviceScenarios: readonly ServiceScenario[] = [
  created('three replicas are spread', { replicas: 3 }),
  created('no replicas at all', { replicas: 0 }),
  scaled('scaled up', 1, 6),
  scaled('scaled down', 5, 2),
  scaled('scaled to zero', 3, 0),
  scaled('scaled from zero', 0, 2),

  created('global on every node', { isGlobal: true }),
  created('global on the workers', { isGlobal: true, constraints: ['node.role==worker'] }),
  created('global where no node fits', { isGlobal: true, constraints: ['node.labels.x==y'] }),

  created('pinned to a host', { replicas: 2, constraints: ['node.hostname==n2'] }),
  created('kept off a host', { replicas: 4, constraints: ['node.hostname!=n2'] }),
  created('two constraints at once', {
    replicas: 2,
    constraints: ['node.role==worker', 'node.labels.zone==b'],
  }),
  created('a constraint that no node meets', { replicas: 2, constraints: ['node.labels.x==y'] }),
  created('a label that must be absent', { replicas: 3, constraints: ['node.labels.x!=y'] }),
  created('one replica per node', { replicas: 3, maxPerNode: 1 }),
  {
    ...created('more replicas than one per node', { replicas: 5, maxPerNode: 1 }),
    precision: { slots: false },
  },
  created('more memory than any node has', { replicas: 2, reserveBytes: 2 ** 50 }),
  created('spread over zones', { replicas: 4, spread: ['node.labels.zone'] }),
  created('spread over a label that no node has', { replicas: 3, spread: ['node.labels.x'] }),

  created('failing and never restarted', {
    replicas: 2,
    command: fails,
    restart: { on: 'none' },
  }),
  created('finished and never restarted', {
    replicas: 2,
    command: finishes,
    restart: { on: 'none' },
  }),
  created('finished and restarted on failure only', {
    replicas: 2,
    command: finishes,
    restart: { on: 'on-failure' },
  }),
  created('failing and restarted twice on failure', {
    replicas: 2,
    command: fails,
    restart: { on: 'on-failure', attempts: 2 },
  }),
  created('failing and restarted once in any case', {
    command: fails,
    restart: { on: 'any', attempts: 1 },
  }),
  created('finished and restarted twice in any case', {
    command: finishes,
    restart: { on: 'any', attempts: 2 },
  }),
  created('global, failing and never restarted', {
    isGlobal: true,
    command: fails,
    restart: { on: 'none' },
  }),
  created('global, failing and restarted once', {
    isGlobal: true,
    command: fails,
    restart: { on: 'any', attempts: 1 },
  }),
  {
    name: 'scaled up after all attempts are used up',
    run: async (fixture) => {
      await fixture.create({ command: fails, restart: { on: 'any', attempts: 1 } })
      await fixture.snapshot('created')
      await fixture.update({ replicas: 2 })
      await fixture.snapshot('scaled')
    },
  },
]

function created(name: string, options: ServiceOptions): ServiceScenario {
  const run: ServiceScenario['run'] = async (fixture) => {
    await fixture.create(options)
    await fixture.snapshot('created')
  }
  const isPlaced = options.constraints !== undefined || options.spread !== undefined
  return { name, run, precision: { placed: isPlaced ? 'by name' : 'unnamed' } }
}

function scaled(name: string, from: number, to: number): ServiceScenario {
  return {
    name,
    // Which slots a scale-down removes depends on their random placement.
    precision: { slots: from <= to },
    run: async (fixture) => {
      await fixture.create({ replicas: from })
      await fixture.snapshot('created')
      await fixture.update({ replicas: to })
      await fixture.snapshot('scaled')
    },
  }
}
