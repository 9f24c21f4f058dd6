import { spawnSync } from 'node:child_process'
import { after, before, describe, test } from 'node:test'
import type { EngineFixture } from '../../support/docker/engine-fixture.ts'
import { containerScenarios } from './container-scenarios.ts'
import { dockerCliScenarios } from './docker-cli-scenarios.ts'
import { imageScenarios } from './image-scenarios.ts'
import { logScenarios } from './log-scenarios.ts'
import { nodeScenarios, webScenarios } from './node-scenarios.ts'
import { placementScenarios } from './placement-scenarios.ts'
import type { Scenario } from './scenario-context.ts'

const isMissing = spawnSync('docker', ['--version']).error !== undefined
const clientMissing = isMissing ? "docker's CLI is not installed" : false

/** Scenarios mostly wait, and use separate services and ports, so several can run at once. */
const concurrency = 6

/**
 * Registers the engine scenarios as tests on one three-node cluster. The tier `ci` leaves out those
 * marked `isLong`.
 */
export function runScenarios(
  runtime: 'docker' | 'process',
  open: () => Promise<EngineFixture>,
  tier: 'ci' | 'long' = 'long',
): void {
  let fixture: EngineFixture | null = null
  before(async () => {
    fixture = await open()
  })
  after(() => fixture?.[Symbol.asyncDispose]())

  const register = (scenarios: readonly Scenario[]): void => {
    for (const { name, only = runtime, needsDockerCli = false, isLong = false, run } of scenarios) {
      if (isLong && tier === 'ci') continue
      const options = { skip: needsDockerCli && clientMissing }
      if (only === runtime) test(name, options, () => run(fixture as EngineFixture))
    }
  }
  const serial = { concurrency: 1 }
  describe('service scenarios, run concurrently', { concurrency }, () => {
    describe('a service under load', serial, () => register(webScenarios))
    describe('logs', serial, () => register(logScenarios))
    register([
      ...dockerCliScenarios,
      ...imageScenarios,
      ...containerScenarios,
      ...placementScenarios,
    ])
  })
  describe('node scenarios, run in order', serial, () => register(nodeScenarios))
}
