import { describe } from 'node:test'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { tellOn } from '../e2e/engines/run-scenarios.ts'

describe('three machines with plain processes', () => {
  tellOn('process', () => EngineFixture.ofProcesses('127.0.80'))
})
