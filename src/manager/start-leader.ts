import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { probeTcpConnect } from '#mesh/transport/control/reachability.ts'
import { manageCertificates } from './acme/certificate-manager.ts'
import { resolveAddresses } from './acme/dns/name-addresses.ts'
import { manageBackups, type BackupLoopDeps } from './backup/backup-loop.ts'
import { recordHolders } from './leader/address-history.ts'
import { manageTasks, type LeaderDeps } from './leader/leader-loop.ts'
import { clearOutboundOnlyMarks } from './leader/outbound-only-marks.ts'
import { manageTraffic, type TrafficLoopDeps } from './leader/traffic-loop.ts'
import { startNotifier, type NotifierDeps } from './notify/notifier.ts'
import type { TrafficController } from './traffic/traffic-controller.ts'

/** What the leader's controllers need of the daemon. */
type StartLeaderDeps = LeaderDeps &
  Pick<BackupLoopDeps, 'derivePassword'> &
  Pick<TrafficLoopDeps, 'collect'> &
  Pick<NotifierDeps, 'disk'> & { readonly node: MeshNode }

/** The leader's controllers on one node. Disposal stops them all. */
export interface RunningLeader extends Disposable {
  /** Returns what decides about traffic in this term. Null unless this node leads. */
  readonly traffic: () => TrafficController | null
  /**
   * Starts the history of the floating addresses, which the caller stops. Started before the API's event
   * log, it would record a move from the time that this manager was down, and that move would be no event.
   */
  readonly startAfterEventLog: () => Disposable
}

/**
 * Starts every controller of the leader. Every node calls it, because a worker may be promoted; a
 * controller runs only while its node leads.
 */
export function startLeader(deps: StartLeaderDeps): RunningLeader {
  const named = (name: string) => ({ ...deps, log: deps.log.child(name) })
  const certificatePem = () => deps.node.identity.certificatePem
  const explanations = () => tasks.current?.explanations ?? new Map()
  const scope = new DisposableStack()
  const tasks = scope.use(manageTasks(named('leader')))
  const traffic = scope.use(manageTraffic(named('traffic')))
  scope.use(clearOutboundOnlyMarks({ ...named('leader'), probeTcp: (at) => probeTcpConnect(at) }))
  scope.use(manageCertificates({ ...named('acme'), resolve: resolveAddresses }))
  scope.use(manageBackups(named('backup')))
  scope.use(startNotifier({ ...named('notify'), certificatePem, explanations }))
  return Object.assign(scope, {
    traffic: () => traffic.current?.traffic ?? null,
    startAfterEventLog: () => recordHolders(named('leader')),
  })
}
