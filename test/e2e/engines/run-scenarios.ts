import { spawnSync } from 'node:child_process'
import { after, before, describe, test } from 'node:test'
import { dockerUnavailable } from '#test/support/docker/docker-engine.ts'
import { registryUnavailable } from '#test/support/docker/registry.ts'
import { namespacesUnavailable } from '#test/support/namespaces.ts'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { containerScenarios } from './container-scenarios.ts'
import { dockerCliScenarios } from './docker-cli-scenarios.ts'
import { execScenarios } from './exec-scenarios.ts'
import { folderScenario } from './folder-scenarios.ts'
import { imageScenarios } from './image-scenarios.ts'
import { logScenarios } from './log-scenarios.ts'
import { moveOutageScenario, moveScenarios } from './move-scenarios.ts'
import { nodeScenarios, webScenarios } from './node-scenarios.ts'
import { placementScenarios } from './placement-scenarios.ts'
import { createService, removeAndWait, waitForSpread, type Scenario } from './scenario-context.ts'
import { statsScenarios } from './stats-scenarios.ts'
import { volumeScenarios } from './volume-scenarios.ts'

const isMissing = spawnSync('docker', ['--version']).error !== undefined
const clientMissing = isMissing ? "docker's CLI is not installed" : false

/** Scenarios mostly wait, and use separate services and ports, so several can run at once. */
const concurrency = 6

/** Which scenarios of a suite run: `long` runs all, and `ci` leaves out each with a `longReason`. */
export type ScenarioTier = 'ci' | 'long'

/** The scenarios that share one cluster. */
export interface ScenarioSuite {
  /** These run at the same time, so they use names and ports of their own. */
  readonly concurrent: readonly Scenario[]
  /** Each group runs in order, beside the concurrent scenarios. */
  readonly groups?: Readonly<Record<string, readonly Scenario[]>>
  /** These run last and alone. They may kill a node, but must leave all three ready. */
  readonly exclusive: readonly Scenario[]
}

/** Returns why a cluster of real engines cannot run on this machine, or false if it can. */
export const enginesUnavailable = (): string | false =>
  dockerUnavailable() ?? namespacesUnavailable() ?? registryUnavailable() ?? false

/** Registers a suite as tests on one three-node cluster, which `open` starts. */
export function runSuite(
  suite: ScenarioSuite,
  runtime: 'docker' | 'process',
  open: () => Promise<EngineFixture>,
  tier: ScenarioTier,
): void {
  let fixture: EngineFixture | null = null
  before(async () => {
    fixture = await open()
  })
  after(() => fixture?.[Symbol.asyncDispose]())

  const register = (scenarios: readonly Scenario[]): void => {
    for (const scenario of scenarios) {
      if (tier === 'ci' && scenario.longReason !== undefined) continue
      const { name, only = runtime, needsDockerCli = false, run } = scenario
      const options = { skip: needsDockerCli && clientMissing }
      if (only === runtime) test(name, options, () => run(fixture as EngineFixture))
    }
  }
  const serial = { concurrency: 1 }
  describe('concurrent scenarios', { concurrency }, () => {
    for (const [name, group] of Object.entries(suite.groups ?? {})) {
      describe(name, serial, () => register(group))
    }
    register(suite.concurrent)
  })
  describe('exclusive scenarios', serial, () => register(suite.exclusive))
}

const engineSuite: ScenarioSuite = {
  groups: {
    'a service under load': webScenarios,
    logs: logScenarios,
    'exec and port-forward': execScenarios,
  },
  concurrent: [
    ...dockerCliScenarios,
    ...imageScenarios,
    ...containerScenarios,
    ...statsScenarios,
    ...placementScenarios,
    ...moveScenarios,
    ...volumeScenarios,
  ],
  exclusive: [moveOutageScenario, folderScenario, ...nodeScenarios],
}

/** Registers the scenarios for services, containers and nodes. */
export function runScenarios(
  runtime: 'docker' | 'process',
  open: () => Promise<EngineFixture>,
  tier: ScenarioTier = 'long',
): void {
  const openReady = async (): Promise<EngineFixture> => {
    await using scope = new AsyncDisposableStack()
    const fixture = scope.use(await open())
    // A node takes tasks a moment after it has joined, and the first scenarios expect an even spread.
    await createService(fixture, 'first', ['--mode', 'global'])
    await waitForSpread(fixture, 'first', [1, 1, 1])
    await removeAndWait(fixture, 'first')
    scope.move()
    return fixture
  }
  runSuite(engineSuite, runtime, openReady, tier)
}
