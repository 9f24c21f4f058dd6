import { describe } from 'node:test'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { enginesUnavailable, runSuite } from './engines/run-scenarios.ts'
import { networkSuite } from './networks/suite.ts'

describe('overlay networks on engines of mixed versions', { skip: enginesUnavailable() }, () => {
  const open = () => EngineFixture.ofEngines(['current', 'system', 'current-containerd'])
  runSuite(networkSuite, 'docker', open, 'ci')
})
