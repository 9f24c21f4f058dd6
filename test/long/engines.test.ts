import { describe } from 'node:test'
import { tellOn } from '../e2e/engines/run-scenarios.ts'
import { dockerUnavailable } from '../support/docker/docker-engine.ts'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { namespacesUnavailable } from '../support/namespaces.ts'
import { registryUnavailable } from '../support/docker/registry.ts'

const skip = dockerUnavailable() ?? namespacesUnavailable() ?? registryUnavailable() ?? false

// The engines are in another order than in CI, so each fault also meets another version.
describe('all engine scenarios, including the slow ones', { skip }, () => {
  tellOn('docker', () => EngineFixture.ofEngines(['system', 'current-containerd', 'current']))
})
