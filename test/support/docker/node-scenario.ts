import {
  SwarmFixture,
  NodeController,
  type ServiceSnapshots,
  type ComparedCluster,
} from './swarm-fixture.ts'
import type { Precision } from './swarm-snapshot.ts'
import type { ServiceOptions } from './swarm-spec.ts'

/** A sequence of changes to nodes, observed through several services that run meanwhile. */
export interface NodeScenario {
  readonly name: string
  readonly services: Readonly<Record<string, ObservedService>>
  readonly steps: readonly NodeStep[]
}

interface ObservedService {
  readonly options: ServiceOptions
  /** By default, slot numbers are not compared. */
  readonly precision?: Precision
}

interface NodeStep {
  readonly name: string
  readonly run?: (nodes: NodeController) => Promise<void>
  /** Service updates to apply after `run`. */
  readonly changes?: Readonly<Record<string, ServiceOptions>>
  /** Takes the snapshots after this time even if a cluster is not stable. */
  readonly orAfterMs?: number
}

/** Runs a scenario on one cluster. Returns each service's snapshots, one for each step. */
export async function runNodeScenario(
  side: ComparedCluster,
  scenario: NodeScenario,
  attempt: number,
): Promise<Map<string, ServiceSnapshots>> {
  const fixtures = new Map<string, SwarmFixture>()
  for (const [name, { options, precision = { slots: false } }] of Object.entries(
    scenario.services,
  )) {
    const fixture = new SwarmFixture(
      side,
      serviceName(`${scenario.name} ${name}`, attempt),
      precision,
    )
    fixtures.set(name, fixture)
    await fixture.create(options)
  }
  await snapshotAll(fixtures, 'created')
  for (const { name, run, changes = {}, orAfterMs } of scenario.steps) {
    await run?.(new NodeController(side))
    for (const [service, change] of Object.entries(changes)) {
      await fixtures.get(service)?.update(change)
    }
    await snapshotAll(fixtures, name, orAfterMs)
  }
  for (const fixture of fixtures.values()) await fixture.remove()
  return new Map([...fixtures].map(([name, { snapshots }]) => [name, snapshots]))
}

async function snapshotAll(
  fixtures: ReadonlyMap<string, SwarmFixture>,
  name: string,
  orAfterMs = Infinity,
): Promise<void> {
  await Promise.all([...fixtures.values()].map((fixture) => fixture.snapshot(name, { orAfterMs })))
}

/** Derives a service name that is a valid host name from the title of a scenario. */
export function serviceName(title: string, attempt: number): string {
  const words = title.replaceAll(/[^a-z0-9]+/g, '-').slice(0, 60)
  return `${words}-${attempt}`.replaceAll('--', '-')
}
