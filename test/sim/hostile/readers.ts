// The manager's readers of the records that do not pass through its store. Each waits for the records
// of honest nodes, which never come, so whatever it takes for one is forged.
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog as log } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { MeshPolicy } from '#mesh/catalog/policy.ts'
import type { DiscoveryDriver } from '#mesh/node/gossip/discovery-driver.ts'
import type { MembershipDriver } from '#mesh/node/gossip/membership-driver.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { CaRotationDriver, type CaRotationDriverDeps } from '#mesh/node/pki/ca-rotation.ts'
import { waitForReceipts } from '#manager/acme/challenge-receipts.ts'
import { manageBackups, type BackupLoopDeps } from '#manager/backup/backup-loop.ts'
import { drained, RuleAcks } from '#node/network/tasks/rule-acks.ts'
import type { ClusterStore } from '#node/state/cluster-store.ts'
import { TaskConfirmation } from '#node/state/task-confirmation.ts'
import { deriveNetworks } from '#test/support/derive-tables.ts'
import type { TargetCluster } from './target-cluster.ts'

/** The token of the ACME challenge for which the manager waits. */
export const challengeToken = 'token'

/** The manager gives a challenge up after 30 s. */
const challengeMs = 29_000

interface ReaderDeps {
  readonly id: NodeId
  readonly cluster: TargetCluster
  readonly discovery: DiscoveryDriver<string>
  readonly membership: MembershipDriver
  readonly store: ClusterStore
  readonly clock: Clock
}

/** The running readers. */
export interface RecordReaders {
  /** Returns the rule and the details of each record that was taken for that of an honest node. */
  findFaults(): [rule: string, detail: string][]
  stop(): void
}

/** Starts the readers on the manager. Its backup loop writes to the catalog of `cluster`. */
export function startReaders(deps: ReaderDeps): RecordReaders {
  const { id: self, cluster, discovery, store, clock } = deps
  const faults: [string, string][] = []
  const scope = new DisposableStack()
  const watchRecords: MeshNode['watchRecords'] = (listener) => discovery.watch(listener)
  const gossip = { self, watchRecords, publish: () => null }
  const view = () => ({ catalog: cluster.catalog, observed: store.view.observed })
  const node: BackupLoopDeps['node'] = {
    ...gossip,
    barrier: async () => {},
    watchCatalog: () => () => {},
    watchLeader: (listener) => {
      listener({ leader: self, isSelf: true, term: 1 })
      return () => {}
    },
    propose: async (changes) => {
      cluster.apply(changes)
      return { kind: 'applied', index: cluster.catalog.index }
    },
  }
  const random = new SeededRandom(1)
  const atCatalogTime = Object.assign(Object.create(null) as Clock, {
    nowMs: () => cluster.nowMs,
    monotonicMs: () => clock.monotonicMs(),
    after: clock.after.bind(clock),
    every: clock.every.bind(clock),
  })
  scope.use(
    manageBackups({
      node,
      view,
      clock: atCatalogTime,
      random,
      log,
      derivePassword: (_password, folder) => `password of ${folder}`,
    }),
  )
  scope.use(new TaskConfirmation({ node: gossip, store, clock }))
  const stopped = scope.adopt(new AbortController(), (controller) => controller.abort())
  const awaitChallenge = async (): Promise<void> => {
    const startedMs = clock.monotonicMs()
    await waitForReceipts({ node: gossip, view, clock, log }, challengeToken, stopped.signal)
    if (clock.monotonicMs() - startedMs < challengeMs) {
      faults.push(['challenge', 'it was confirmed'])
    }
  }
  // By then the manager knows all members.
  clock.after(2000, () => void awaitChallenge())
  const rotation = watchRotation(deps, () => faults.push(['rotation', 'a step was confirmed']))
  scope.defer(() => rotation.stop())
  const acks = scope.use(new RuleAcks(gossip, drained))
  return {
    findFaults() {
      const { networks } = deriveNetworks({ view: view(), self, version: 1 })
      const confirmed = cluster.tasks.filter(
        (task) =>
          task.node === cluster.hostile && acks.pendingNodes(task.id, networks).length === 0,
      )
      return [
        ...faults,
        ...confirmed.map(({ id }): [string, string] => ['drain', `${id} was confirmed`]),
      ]
    },
    stop: () => scope.dispose(),
  }
}

// This manager never trusts the new root, so it has no mark itself.
const trustBundle = () => ({
  trustedPem: ['new'],
  signerPem: '',
  rotation: { id: 'rotation', step: 'trust' },
})

/** Runs the leader's part of a CA rotation. `onForged` is called if an honest node seems to have a mark. */
function watchRotation(
  { cluster, discovery, membership, clock }: ReaderDeps,
  onForged: () => void,
): CaRotationDriver {
  const honest = [...cluster.members.keys()].filter((node) => node !== cluster.hostile)
  const nextRotationStep: MeshPolicy['nextRotationStep'] = (_catalog, { markOf }) => {
    if (honest.some((node) => markOf(node) !== null)) onForged()
    return []
  }
  const roles = {
    isConnected: true,
    identity: { caCertificatesPem: [] },
    trustRoots: () => new Promise(() => {}),
    onIdentity: () => {},
    source: {
      catalog: () => cluster.catalog,
      leader: () => ({ isSelf: true }),
      watchCatalog: () => () => {},
    },
  }
  const deps = {
    roles,
    policy: { trustBundle, nextRotationStep },
    discovery,
    membership,
    clock,
    log,
  }
  return new CaRotationDriver(deps as unknown as CaRotationDriverDeps)
}
