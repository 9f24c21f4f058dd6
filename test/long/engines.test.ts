import { describe } from 'node:test'
import { runScenarios } from '../e2e/engines/run-scenarios.ts'
import { dockerUnavailable } from '../support/docker/docker-engine.ts'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { namespacesUnavailable } from '../support/namespaces.ts'
import { registryUnavailable } from '../support/docker/registry.ts'

const skip = dockerUnavailable() ?? namespacesUnavailable() ?? registryUnavailable() ?? false

// The engines are in a different order than in CI, so each fault also hits a different version.
describe('all engine scenarios, including the slow ones', { skip }, () => {
  runScenarios('docker', () => EngineFixture.ofEngines(['system', 'current-containerd', 'current']))
})
