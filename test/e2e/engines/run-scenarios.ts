import { spawnSync } from 'node:child_process'
import { after, before, describe, test } from 'node:test'
import type { EngineFixture } from '../../support/docker/engine-fixture.ts'
import { storiesOfContainers } from './container-scenarios.ts'
import { storiesOfDocker } from './docker-cli-scenarios.ts'
import { storiesOfImages } from './image-scenarios.ts'
import { storiesOfLogs } from './log-scenarios.ts'
import { storiesOfMachines, storiesOfWeb } from './node-scenarios.ts'
import { storiesOfRules } from './placement-scenarios.ts'
import type { Scenario } from './scenario-context.ts'

const isMissing = spawnSync('docker', ['--version']).error !== undefined
const clientMissing = isMissing ? "docker's CLI is not installed" : false

/** They mostly wait, each for services and ports of its own. */
const together = 6

/**
 * What an operator does all day, on three machines: the same stories on both runtimes. The
 * tier `ci` leaves out those marked `isLong`.
 */
export function tellOn(
  runtime: 'docker' | 'process',
  open: () => Promise<EngineFixture>,
  tier: 'ci' | 'long' = 'long',
): void {
  let stage: EngineFixture | null = null
  before(async () => {
    stage = await open()
  })
  after(() => stage?.[Symbol.asyncDispose]())

  const tellEach = (stories: readonly Scenario[]): void => {
    for (const { name, only = runtime, isByDocker = false, isLong = false, tell } of stories) {
      if (isLong && tier === 'ci') continue
      const options = { skip: isByDocker && clientMissing }
      if (only === runtime) test(name, options, () => tell(stage as EngineFixture))
    }
  }
  const inTurn = { concurrency: 1 }
  describe('services, at the same time', { concurrency: together }, () => {
    describe('a service that is visited', inTurn, () => tellEach(storiesOfWeb))
    describe('logs', inTurn, () => tellEach(storiesOfLogs))
    tellEach([...storiesOfDocker, ...storiesOfImages, ...storiesOfContainers, ...storiesOfRules])
  })
  describe('machines, one story after the other', inTurn, () => tellEach(storiesOfMachines))
}
