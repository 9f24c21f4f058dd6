// What a recovery does because it runs on a machine that has outlived the lost cluster.
import type { NodeId } from '#mesh/base/ids.ts'
import { signSuccession } from '#mesh/identity/succession.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import { clusterOf, updateCluster } from '#model/cluster/cluster.ts'
import { listOf, namesOf } from '#model/formats/words.ts'
import { managersOf, nodeById, nodesOf } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import type { LostVolume, RecoveryPlan, RecoveryRequest } from '#model/responses/recovery.ts'
import { parseTargetAddress } from '#model/backup/address.ts'
import { waitForView } from '#node/state/wait-for-view.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { requireLocalCaller } from '../cluster/leave.ts'
import type { ClusterSnapshot } from '../cluster/snapshot-file.ts'
import type { ApiContext } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import type { RequestContext } from '../server/request-context.ts'
import { findPlace } from '../volumes/lookup.ts'
import { bodiesOf, findTie, lastBackupsOf, objectsOf, savedServicesOf } from './recovery-plan.ts'

/** Longest wait for this node's report of the volumes that it had. It reports none that it lacks. */
const maxReportWaitMs = 10_000

/**
 * Checks that this worker may give up its cluster for this request.
 *
 * @throws ApiError 403 for a remote caller, or 409.
 */
export function requireLostManagers(
  context: ApiContext,
  request: RequestContext,
  { Address, IsDrill }: RecoveryRequest,
): void {
  requireLocalCaller(request, 'recover the cluster')
  if (IsDrill) {
    const why = 'this worker would leave its cluster'
    throw conflict('a drill needs a spare machine', why, 'run it in a new, empty cluster')
  }

  const view = context.localView()
  const { self } = context.deps.node
  const present = managersOf(view.catalog).filter(({ id }) => isUp(view, id))
  if (present.length > 0) {
    throw conflict(
      `the cluster is not lost, because the manager ${listOf(namesOf(present))} answers`,
      undefined,
      'run `meshctl doctor` there; if you have just switched it off, repeat this command in a few seconds',
    )
  }

  const address = parseTargetAddress(Address)
  if ('problem' in address || address.kind !== 'node') return
  if (findPlace(view, address.node, self) === self) return
  throw conflict(
    `cannot read the backups at ${Address}`,
    'without a manager, a node reads only the backups on its own disk',
    `run this command on ${address.node}, or name another target`,
  )
}

const isUp = ({ observed }: ClusterView, id: Parameters<typeof presenceOf>[1]): boolean =>
  isPresent(presenceOf(observed, id))

/**
 * Returns what a worker can tell of a recovery, before it has left its cluster.
 *
 * @throws ApiError 409 if the backup is of another cluster.
 */
export function planTakeover(
  context: ApiContext,
  snapshot: ClusterSnapshot,
  target: string,
): Required<Pick<RecoveryPlan, 'Takeover' | 'Volumes'>> {
  const view = context.localView()
  const { self, clusterId } = context.deps.node
  if (snapshot.clusterId !== clusterId) {
    throw conflict(
      'the backup is not of the cluster of this worker',
      undefined,
      'name a target of this cluster; to use that backup, first run `meshctl swarm leave` and `meshctl swarm init`',
    )
  }

  const survivors = nodesOf(view.catalog).filter(({ id }) => id === self || isUp(view, id))
  const backups = lastBackupsOf(snapshot, target, (node) => node === self)
  const services = savedServicesOf(snapshot)
  // In the new cluster, this node is the only one, has another id, and is a manager.
  const nodes = survivors
    .filter(({ id }) => id === self)
    .map((node) => ({ ...node, id: '' as NodeId, role: 'manager' as const }))

  const Volumes = objectsOf(snapshot, 'volume').flatMap((saved): LostVolume[] => {
    const volume = typedBody('volume', saved)
    const { Name, Home } = volume
    if (Home === null) return []
    const home = survivors.find(({ id }) => id === Home)
    return [
      {
        ID: saved.id,
        Name,
        ...backups.get(saved.id),
        ...(home ? { FoundOn: home.name } : findTie(volume, services, nodes)),
      },
    ]
  })

  const Takeover = {
    Managers: namesOf(managersOf(view.catalog)),
    Workers: namesOf(survivors.filter(({ id }) => id !== self)),
  }
  return { Takeover, Volumes }
}

/** Waits until this node has reported the volumes that it had in the lost cluster, so that no backup replaces them. */
export async function awaitOwnVolumes(
  { deps }: ApiContext,
  snapshot: ClusterSnapshot,
): Promise<void> {
  const formerId = deps.succession.formerMembership?.nodeId
  const names = bodiesOf(snapshot, 'volume').flatMap((it) => (it.Home === formerId ? it.Name : []))
  for (const name of names) deps.refreshVolume(name)

  using limit = deadline(deps.clock, maxReportWaitMs)
  await waitForView(deps, limit.signal, ({ observed }) =>
    names.every((name) => observed.volumes.get(deps.node.self)?.has(name)),
  ).catch(() => {})
}

/** Returns the key of the lost cluster's CA, or an empty text if only an external CA has it. */
export const caKeyOf = (snapshot: ClusterSnapshot): string =>
  bodiesOf(snapshot, 'cluster')[0]?.Secrets.CaKeyPem ?? ''

/** Returns the change that stores the statement with which former members stop the lost cluster's nodes. */
export function planSuccession(
  { catalog }: ClusterView,
  snapshot: ClusterSnapshot,
  self: string,
): Change[] {
  const cluster = clusterOf(catalog)
  const formerClusterId = snapshot.clusterId
  if (cluster === null || caKeyOf(snapshot) === '') return []
  if ([cluster.id, cluster.body.Succession?.formerClusterId].includes(formerClusterId)) return []

  const manager = nodeById(catalog, self)?.name ?? self
  const facts = { formerClusterId, clusterId: cluster.id, manager }
  const Succession = signSuccession(facts, caKeyOf(snapshot))
  return [updateCluster(cluster, { ...cluster.body, Succession })]
}
