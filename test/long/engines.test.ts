import { describe } from 'node:test'
import { tellOn } from '../e2e/engines/tell-on.ts'
import { dockerUnavailable } from '../support/docker-engine.ts'
import { EngineStage } from '../support/engine-stage.ts'
import { namespacesUnavailable } from '../support/namespaces.ts'
import { registryUnavailable } from '../support/registry.ts'

const skip = dockerUnavailable() ?? namespacesUnavailable() ?? registryUnavailable() ?? false

// The engines are in another order than in CI, so each fault also meets another version.
describe('all engine scenarios, including the slow ones', { skip }, () => {
  tellOn('docker', () => EngineStage.ofEngines(['system', 'current-containerd', 'current']))
})
