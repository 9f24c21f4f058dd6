// Real clients of the Swarm API, and the requests of platforms, on one cluster of two engines.
import { after, before, describe, test } from 'node:test'
import { dockerUnavailable } from '#test/support/docker/docker-engine.ts'
import { namespacesUnavailable } from '#test/support/namespaces.ts'
import { ansibleScenarios } from './ansible-scenarios.ts'
import { startClientCluster, type ClientCluster } from './client-cluster.ts'
import { dockerodeScenarios } from './dockerode-scenarios.ts'
import { platformScenarios } from './platform-scenarios.ts'
import { terraformScenarios } from './terraform-scenarios.ts'

const skip = dockerUnavailable() ?? namespacesUnavailable() ?? false

describe('clients', { skip }, () => {
  const scope = new AsyncDisposableStack()
  let cluster: ClientCluster

  before(async () => {
    cluster = await startClientCluster(scope)
  })
  after(() => scope.disposeAsync())

  // Only one group at a time may update the swarm, or the same node.
  const groups = {
    'dockerode and Ansible': { ...dockerodeScenarios, ...ansibleScenarios },
    Terraform: terraformScenarios,
    platforms: platformScenarios,
  }
  describe('groups', { concurrency: true }, () => {
    for (const [group, scenarios] of Object.entries(groups)) {
      describe(group, { concurrency: 1 }, () => {
        for (const [name, run] of Object.entries(scenarios)) test(name, () => run(cluster))
      })
    }
  })
})
