import { describe } from 'node:test'
import { dockerUnavailable } from '../support/docker-engine.ts'
import { EngineStage } from '../support/engine-stage.ts'
import { namespacesUnavailable } from '../support/namespaces.ts'
import { registryUnavailable } from '../support/registry.ts'
import { tellOn } from './engines/tell-on.ts'

const skip = dockerUnavailable() ?? namespacesUnavailable() ?? registryUnavailable() ?? false

describe(
  'a cluster that mixes Engine 20.10, 28 and the API and image store of 29',
  { skip },
  () => {
    tellOn('docker', () => EngineStage.ofEngines(['current', 'system', 'current-containerd']), 'ci')
  },
)
