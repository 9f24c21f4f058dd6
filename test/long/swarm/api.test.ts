import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { DaemonCluster } from '#test/support/daemon.ts'
import { SwarmEngine, swarmUnavailable } from '#test/support/docker/swarm-engines.ts'
import { Lan } from '#test/support/namespaces.ts'
import {
  documentedDifferences,
  isCovered,
  type DocumentedDifference,
} from '../documented-differences.ts'
import { errorScenarios } from './error-scenarios.ts'
import { objectScenarios } from './object-scenarios.ts'
import { compare, Transcript } from './transcript.ts'

/**
 * Sends the same requests to a Swarm on Engine 28 and to meshd, each of one node. Statuses, messages
 * and objects must be the same, except for the rows of the table in docs/dev/swarm-comparison.md.
 */
describe("comparison with Swarm's API", { skip: swarmUnavailable() ?? false }, () => {
  const scope = new AsyncDisposableStack()
  const rows = documentedDifferences('docs/dev/swarm-comparison.md', 'The API')
  const occurred = new Set<DocumentedDifference>()
  let sockets: readonly [swarm: string, mesh: string]

  before(async () => void (sockets = await startBoth(scope)))
  after(() => scope.disposeAsync())

  for (const [title, run] of Object.entries({ ...objectScenarios, ...errorScenarios })) {
    test(title, async () => {
      const swarm = new Transcript(sockets[0])
      const mesh = new Transcript(sockets[1])
      const results = await Promise.allSettled([run(swarm), run(mesh)])
      for (const result of results) if (result.status === 'rejected') throw result.reason
      const unexpected = compare(swarm, mesh).filter((found) => {
        const cells = [found.step, found.field, found.swarm, found.mesh]
        const covering = rows.filter((row) => isCovered(cells, row))
        for (const row of covering) occurred.add(row)
        return covering.length === 0
      })
      assert.deepEqual(
        unexpected.map((found) => Object.values(found).join(' | ')),
        [],
      )
    })
  }

  test('every documented difference still occurs', () => {
    assert.deepEqual(
      rows.filter((row) => !occurred.has(row)),
      [],
    )
  })
})

const block = '198.18.41'

async function startBoth(scope: AsyncDisposableStack): Promise<readonly [string, string]> {
  const lan = scope.use(new Lan('api', [[`${block}.1`], [`${block}.2`]]))
  const cluster = new DaemonCluster(block)
  const engines = lan.hosts.map((host, at) => {
    const address = `${block}.${at + 1}`
    const dir = join(cluster.dir, `engine${at}`)
    return new SwarmEngine({ name: 'n1', address, host, dir, kind: 'current' })
  })
  scope.use(cluster)
  scope.defer(async () => {
    await Promise.all(cluster.daemons.map((daemon) => daemon.stop()))
    await Promise.all(engines.map((engine) => engine.stop()))
  })
  await Promise.all(engines.map((engine) => engine.start()))
  const [own, other] = engines as [SwarmEngine, SwarmEngine]
  await other.api.call('POST', '/swarm/init', { ListenAddr: other.address })
  const options = { runtime: 'docker', dockerSocket: own.socket, prefix: own.host.prefix } as const
  return [other.socket, (await cluster.startNode('manager', options)).socketPath]
}
