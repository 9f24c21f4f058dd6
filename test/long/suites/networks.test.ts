import { describe } from 'node:test'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { enginesUnavailable, runSuite } from '#test/e2e/engines/run-scenarios.ts'
import { networkSuite } from '#test/e2e/networks/suite.ts'
import { longScenariosOf } from './long-scenarios.ts'

const open = () => EngineFixture.ofEngines(['system', 'current-containerd', 'current'])

describe(
  'the long scenarios for overlay networks on engines of mixed versions',
  { skip: enginesUnavailable() },
  () => {
    runSuite(longScenariosOf(networkSuite), 'docker', open, 'long')
  },
)
