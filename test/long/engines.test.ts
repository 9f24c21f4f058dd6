import { describe } from 'node:test'
import { enginesUnavailable, runScenarios } from '../e2e/engines/run-scenarios.ts'
import { EngineFixture } from '../support/docker/engine-fixture.ts'

const skip = enginesUnavailable()

// The engines are in a different order than in CI, so each fault also hits a different version.
describe('all engine scenarios, including the slow ones', { skip }, () => {
  runScenarios('docker', () => EngineFixture.ofEngines(['system', 'current-containerd', 'current']))
})
