import { describe } from 'node:test'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { enginesUnavailable, runSuite } from '#test/e2e/engines/run-scenarios.ts'
import { stackSuite } from '#test/e2e/stacks/suite.ts'
import { longScenariosOf } from './long-scenarios.ts'

const open = () => EngineFixture.ofEngines(['system', 'current-containerd', 'current'])

describe(
  'the long scenarios for stacks, secrets and jobs on engines of mixed versions',
  { skip: enginesUnavailable() },
  () => {
    runSuite(longScenariosOf(stackSuite), 'docker', open, 'long')
  },
)
