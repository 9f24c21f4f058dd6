import { describe } from 'node:test'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { enginesUnavailable, runSuite } from './engines/run-scenarios.ts'
import { networkSuite } from './networks/suite.ts'

const open = () => EngineFixture.ofEngines(['current', 'system', 'current-containerd'])

describe('overlay networks on engines of mixed versions', { skip: enginesUnavailable() }, () => {
  runSuite(networkSuite, 'docker', open, 'ci')
})
