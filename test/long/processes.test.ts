import { describe } from 'node:test'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { runScenarios } from '../e2e/engines/run-scenarios.ts'

describe('the engine scenarios on the process runtime', () => {
  runScenarios('process', () => EngineFixture.ofProcesses('127.0.80'))
})
