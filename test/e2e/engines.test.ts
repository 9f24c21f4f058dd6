import { describe } from 'node:test'
import { dockerUnavailable } from '../support/docker/docker-engine.ts'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { namespacesUnavailable } from '../support/namespaces.ts'
import { registryUnavailable } from '../support/docker/registry.ts'
import { runScenarios } from './engines/run-scenarios.ts'

const skip = dockerUnavailable() ?? namespacesUnavailable() ?? registryUnavailable() ?? false

describe(
  'a cluster that mixes Engine 20.10, 28 and the API and image store of 29',
  { skip },
  () => {
    runScenarios(
      'docker',
      () => EngineFixture.ofEngines(['current', 'system', 'current-containerd']),
      'ci',
    )
  },
)
