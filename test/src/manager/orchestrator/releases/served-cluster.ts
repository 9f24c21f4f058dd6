// The real API and the real leader over one fake cluster, for tests that run meshctl.
import { createServer } from 'node:http'
import { join } from 'node:path'
import { once } from 'node:events'
import type { ApiDeps } from '#api/server/deps.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { comparedMembersOf } from '#model/service-deploy.ts'
import { restorePointsOf } from '#model/volumes/restore-point.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { meshctl, type MeshctlResult } from '#test/support/fakes/fake-io.ts'
import { HomeCluster } from '../../homes/home-cluster.ts'

/** The time that passes in the cluster between two polls of meshctl. */
const pollMs = 3000

/** A cluster with an edge, whose homes copy data at once and find it unchanged, and whose jobs end at once. */
export class ServedCluster extends HomeCluster {
  constructor() {
    super()
    this.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled: true }) }])
  }

  override get view(): ClusterView {
    const { catalog, observed } = super.view
    const copies = restorePointsOf(catalog).map(([, it]) => [it.Id, { step: it.Step }] as const)
    const comparisons = comparedMembersOf(catalog).map(
      ({ id, body }) =>
        [id, { step: body.Deploy.Comparison?.Step ?? 0, digest: '', listing: 'list' }] as const,
    )
    const reports = new Map([...copies, ...comparisons])
    const restorePoints = new Map(nodesOf(catalog).map(({ id }) => [id, reports]))
    return { catalog, observed: { ...observed, restorePoints } }
  }

  override runAgents(): boolean {
    const jobs = this.running.filter(({ body }) => body.JobIteration !== undefined)
    const ended = jobs.filter((task) => this.report(task, 'complete'))
    return super.runAgents() || ended.length > 0
  }
}

/** How a command has ended. It has no exit code if it was killed. */
export type CommandEnd = Omit<MeshctlResult, 'code'> & { readonly code: number | null }

/** The API of a `ServedCluster`, and the means to run meshctl against it. */
export interface Manager extends AsyncDisposable, Pick<ApiServer, 'call'> {
  /** @param maxWrites - The command is killed once the cluster has committed so many of its transactions. */
  run(args: readonly string[], maxWrites?: number): Promise<CommandEnd>
}

/**
 * Starts the API of a cluster, on its node `a`.
 *
 * @param directory - Gets the sockets of the commands.
 */
export async function startManager(cluster: ServedCluster, directory: string): Promise<Manager> {
  let writes = 0
  const node: ApiDeps['node'] = {
    self: idOf('a'),
    clusterId: clusterOf(cluster.catalog)?.id ?? '',
    role: 'manager',
    leader: () => ({ leader: idOf('a'), isSelf: true, term: 1 }),
    isRaftMember: () => false,
    watchCatalog: () => () => {},
    barrier: async () => {},
    propose: async (changes) => {
      const transaction = { request: `write ${writes++}`, atMs: cluster.nowMs, changes }
      const applied = applyTransaction(cluster.catalog, transaction, cluster.catalog.index + 1)
      cluster.catalog = applied.catalog
      return applied.result
    },
  }
  const clock = {
    nowMs: () => cluster.nowMs,
    monotonicMs: () => systemClock.monotonicMs(),
    after: systemClock.after.bind(systemClock),
    every: systemClock.every.bind(systemClock),
  }
  const server = await startApi({ node, view: () => cluster.view, clock })

  async function run(args: readonly string[], maxWrites = Infinity): Promise<CommandEnd> {
    const lastWrite = writes + maxWrites
    const isKilled = (): boolean => writes >= lastWrite
    const socketPath = join(directory, 'meshctl.sock')
    await using gate = createServer((req, res) => {
      if (isKilled()) res.writeHead(400).end()
      else server.api.request({ kind: 'local' }, req, res)
    })
    await once(gate.listen(socketPath), 'listening')

    const onSleep = (): void => {
      if (isKilled()) throw new Error('killed')
      cluster.converge(100)
      cluster.advance(pollMs)
    }
    const result = await meshctl(socketPath, args, { hasVirtualTime: true, onSleep })
    gate.closeAllConnections()
    return isKilled() ? { ...result, code: null } : result
  }

  return {
    run,
    call: (method, path, body) => server.call(method, path, body),
    [Symbol.asyncDispose]: () => server[Symbol.asyncDispose](),
  }
}
