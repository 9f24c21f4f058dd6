import assert from 'node:assert/strict'
import { after, before, describe, test, type TestContext } from 'node:test'
import { acceptedSpecOf, acceptedSpecs } from '../support/docker/accepted-specs.ts'
import { DaemonCluster, waitUntilUp, type Daemon } from '../support/daemon.ts'
import { SwarmApi } from '../support/docker/swarm-api.ts'
import {
  swarmUnavailable,
  SwarmEngines,
  type SwarmEngine,
} from '../support/docker/swarm-engines.ts'
import { ok } from '../support/meshctl.ts'
import { runNodeScenario, serviceName } from '../support/docker/node-scenario.ts'
import {
  SwarmFixture,
  NodeController,
  type ServiceSnapshots,
  type ComparedCluster,
  type ServiceScenario,
} from '../support/docker/swarm-fixture.ts'
import { allowedDifferences, type Difference } from './swarm/differences.ts'
import { nodeScenarios } from './swarm/node-scenarios.ts'
import { serviceScenarios } from './swarm/service-scenarios.ts'
import { updateScenarios } from './swarm/update-scenarios.ts'

/**
 * Runs the same scenarios on Docker Swarm and on meshd at the same time. What an operator sees must
 * be the same, except for the intended differences. A stalled machine can change an outcome once (a
 * node that is silent for a second gets no task), so a scenario that differs is run twice more and
 * must match both times.
 */
describe('comparison with Docker Swarm', { skip: swarmUnavailable() ?? false }, () => {
  const scope = new AsyncDisposableStack()
  const occurred = new Set<Difference>()
  let sides: readonly [swarm: ComparedCluster, mesh: ComparedCluster]

  before(async () => {
    sides = [await startSwarm(scope), await startMesh(scope)]
    await both((side) => labelNodes(new NodeController(side)))
  })

  after(() => scope.disposeAsync())

  describe('services', { concurrency: 8 }, () => {
    for (const scenario of [...serviceScenarios, ...updateScenarios]) {
      test(scenario.name, (context) =>
        assertMatchesWithRetry(context, async (attempt) => {
          const [swarm, mesh] = await both((side) => runServiceScenario(side, scenario, attempt))
          return unexpected(scenario.name, swarm, mesh)
        }),
      )
    }
  })

  test('both accept the unusual specs', async () => {
    for (const accepted of Object.values(acceptedSpecs)) {
      await both(async ({ api }) => {
        await api.call('POST', '/services/create', acceptedSpecOf('unusual', accepted))
        await api.removeService('unusual')
      })
    }
  })

  describe('services and nodes', () => {
    for (const scenario of nodeScenarios) {
      test(scenario.name, (context) =>
        assertMatchesWithRetry(context, async (attempt) => {
          const [swarm, mesh] = await both((side) => runNodeScenario(side, scenario, attempt))
          return [...swarm].flatMap(([role, snapshots]) =>
            unexpected(`${scenario.name}: ${role}`, snapshots, mesh.get(role) ?? {}),
          )
        }),
      )
    }
  })

  test('every allowed difference still occurs', () => {
    const obsolete = allowedDifferences.filter((difference) => !occurred.has(difference))
    assert.deepEqual(obsolete, [])
  })

  const both = async <T>(run: (side: ComparedCluster) => Promise<T>): Promise<readonly [T, T]> => {
    const [swarm, mesh] = sides
    return await Promise.all([run(swarm), run(mesh)])
  }

  function unexpected(
    scenario: string,
    swarm: ServiceSnapshots,
    mesh: ServiceSnapshots,
  ): FoundDifference[] {
    return differences(scenario, swarm, mesh).filter((found) => {
      const entry = allowedDifferences.find((one) => isSame(one, found))
      if (entry !== undefined) occurred.add(entry)
      return entry === undefined
    })
  }
})

async function assertMatchesWithRetry(
  context: TestContext,
  runAttempt: (attempt: number) => Promise<readonly FoundDifference[]>,
): Promise<void> {
  const first = await runAttempt(1)
  if (first.length === 0) return
  context.diagnostic(`retrying, because the first attempt differed: ${JSON.stringify(first)}`)
  for (const attempt of [2, 3]) {
    assert.deepEqual(await runAttempt(attempt), [], `attempt ${attempt}`)
  }
}

/** Sets the labels that the constraints and preferences of the scenarios use. */
async function labelNodes(nodes: NodeController): Promise<void> {
  await nodes.update('n1', { labels: { zone: 'a' } })
  await nodes.update('n2', { labels: { zone: 'a' } })
  await nodes.update('n3', { labels: { zone: 'b' } })
}

async function runServiceScenario(
  side: ComparedCluster,
  scenario: ServiceScenario,
  attempt: number,
): Promise<ServiceSnapshots> {
  const { name, precision, run } = scenario
  const fixture = new SwarmFixture(side, serviceName(name, attempt), precision)
  await run(fixture)
  await fixture.remove()
  return fixture.snapshots
}

type FoundDifference = Omit<Difference, 'reason'>

function differences(
  scenario: string,
  swarm: ServiceSnapshots,
  mesh: ServiceSnapshots,
): FoundDifference[] {
  assert.deepEqual(Object.keys(swarm), Object.keys(mesh))
  return Object.entries(swarm).flatMap(([when, snapshot]) => {
    const ours = mesh[when] ?? snapshot
    const fields = Object.keys(snapshot) as (keyof typeof snapshot)[]
    const different = fields.filter((field) => snapshot[field] !== ours[field])
    return different.map((what) => ({
      scenario,
      field: `${when}: ${what}`,
      swarm: snapshot[what],
      mesh: ours[what],
    }))
  })
}

const isSame = (one: FoundDifference, other: FoundDifference): boolean =>
  one.scenario === other.scenario &&
  one.field === other.field &&
  one.swarm === other.swarm &&
  one.mesh === other.mesh

async function startSwarm(scope: AsyncDisposableStack): Promise<ComparedCluster> {
  const { engines } = scope.use(await SwarmEngines.start('198.18.40', 3))
  const [manager] = engines as [SwarmEngine]
  const machines = Object.fromEntries(engines.map((engine) => [engine.name, engine]))
  return { name: 'swarm', api: manager.api, machines }
}

async function startMesh(scope: AsyncDisposableStack): Promise<ComparedCluster> {
  const cluster = scope.use(new DaemonCluster())
  for (const role of ['manager', 'worker', 'worker'] as const) await cluster.startNode(role)
  const [manager] = cluster.daemons as [Daemon]
  // The tasks of a killed node are replaced before a snapshot counts them as stable.
  await ok(manager, 'swarm', 'update', '--dispatcher-heartbeat', '600ms')
  const machines = Object.fromEntries(
    cluster.daemons.map((daemon) => [daemon.options.name, machineOf(daemon)]),
  )
  return { name: 'mesh', api: new SwarmApi(manager.socketPath), machines }
}

const machineOf = (daemon: Daemon): ComparedCluster['machines'][string] => ({
  kill: () => daemon.killNode(),
  restart: () => {
    daemon.start()
    return waitUntilUp(daemon)
  },
})
