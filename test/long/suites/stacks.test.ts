import { describe } from 'node:test'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { enginesUnavailable, runSuite } from '#test/e2e/engines/run-scenarios.ts'
import { stackSuite } from '#test/e2e/stacks/suite.ts'

const open = () => EngineFixture.ofEngines(['system', 'current-containerd', 'current'])

describe(
  'all scenarios for stacks, secrets and jobs on engines of mixed versions',
  { skip: enginesUnavailable() },
  () => {
    runSuite(stackSuite, 'docker', open, 'long')
  },
)
