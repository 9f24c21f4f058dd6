import { describe } from 'node:test'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { enginesUnavailable, runSuite } from './engines/run-scenarios.ts'
import { stackSuite } from './stacks/suite.ts'

const open = () => EngineFixture.ofEngines(['current', 'system', 'current-containerd'])

describe(
  'stacks, secrets and jobs on engines of mixed versions',
  { skip: enginesUnavailable() },
  () => {
    runSuite(stackSuite, 'docker', open, 'ci')
  },
)
