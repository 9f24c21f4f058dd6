import { describe } from 'node:test'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { enginesUnavailable, runScenarios } from './engines/run-scenarios.ts'

const skip = enginesUnavailable()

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
