import { describe } from 'node:test'
import { EngineFixture } from '../../support/docker/engine-fixture.ts'
import { enginesUnavailable, runSuite } from '../../e2e/engines/run-scenarios.ts'
import { networkSuite } from '../../e2e/networks/suite.ts'

describe(
  'all scenarios for overlay networks on engines of mixed versions',
  { skip: enginesUnavailable() },
  () => {
    const open = () => EngineFixture.ofEngines(['system', 'current-containerd', 'current'])
    runSuite(networkSuite, 'docker', open, 'long')
  },
)
