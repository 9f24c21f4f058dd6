import { orNull } from '#mesh/base/mesh-error.ts'
import type { UserRole } from '#model/cluster/user.ts'
import type { EndpointName } from '#model/responses/endpoints/endpoints.ts'
import { listAccess } from './access/access.ts'
import { previewAccess } from './access/preview.ts'
import { addAddress, listAddresses, moveAddress, removeAddress } from './addresses/addresses.ts'
import { listAudit, reportAudit } from './auth/audit.ts'
import {
  enginePermission,
  readerOr,
  releaserEndpoints,
  roleOn,
  type Permission,
} from './auth/permissions.ts'
import { createUser, inspectCaller, listUsers, removeUser } from './auth/users.ts'
import { listBackups, listGaps, requestRun } from './backup/backups.ts'
import { sendProgramProblems } from './backup/programs.ts'
import { sendLegoProblem } from './certificates/lego-checks.ts'
import { addTarget, listTargets, removeTarget, updateTarget } from './backup/targets.ts'
import { reinitSwarm, rejectJoin } from './cluster/join-request.ts'
import {
  addCertificate,
  exportCertificate,
  inspectCertificate,
  listCertificates,
  removeCertificate,
  renewCertificate,
  rotateAccount,
} from './certificates/certificates.ts'
import { leaveSwarm } from './cluster/leave.ts'
import { listNodePresets, putNodePreset } from './cluster/node-presets.ts'
import { inspectNode, listNodes, removeNode, updateNode } from './cluster/nodes.ts'
import { pruneNodes, pruneOwnNode } from './cluster/prune-nodes.ts'
import { listSettings, reportSettings } from './cluster/settings.ts'
import { listImportFacts, reportImportFacts } from './cluster/import-facts.ts'
import {
  listSavedSnapshots,
  readSavedSnapshot,
  restoreSnapshot,
  saveSnapshot,
} from './cluster/snapshot.ts'
import { getUnlockKey, inspectSwarm, rejectUnlock, updateSwarm } from './cluster/swarm.ts'
import { doctorHandlers } from './doctor/handlers.ts'
import { listAliases } from './edge/alias-status.ts'
import { inspectEdge, updateEdge } from './edge/edge-settings.ts'
import { takeWatcherHeartbeat } from './edge/file-watcher.ts'
import { inspectRoute } from './edge/route-details.ts'
import { listRoutes } from './edge/route-list.ts'
import { listRouteOutages } from './edge/route-outages.ts'
import { streamEvents } from './events/events.ts'
import { listImages, readExposedPorts, removeImage } from './images/images.ts'
import { pushImage, uploadBlob, validatePush } from './images/push.ts'
import { serviceLogs, taskLogs } from './logs/logs.ts'
import { nodeLogs } from './logs/node-logs.ts'
import { reportRemovedTasks } from './logs/removed-tasks.ts'
import { listIngress, reportIngress } from './metrics/ingress-status.ts'
import { getMetrics } from './metrics/metrics.ts'
import { listNodeLinks, reportLinks } from './stats/links.ts'
import { listCalls, reportCalls } from './networks/calls.ts'
import { createNetwork, validateNetwork } from './networks/create-network.ts'
import { isolateNetwork } from './networks/isolate-network.ts'
import { inspectNetwork, listNetworks } from './networks/networks.ts'
import { pruneNetworks, removeNetwork } from './networks/remove-network.ts'
import { addReceiver, listNotifications, removeReceiver, testReceiver } from './notify/receivers.ts'
import { sendDump } from './recovery/dump.ts'
import { listPasswords } from './recovery/passwords.ts'
import { recoverCluster } from './recovery/recover-cluster.ts'
import { restoreMount } from './recovery/restore-mount.ts'
import { restoreVolume } from './recovery/restore-volume.ts'
import {
  createData,
  inspectData,
  listData,
  removeData,
  updateData,
} from './secrets/data-objects.ts'
import { putData } from './secrets/rotate.ts'
import { lazily, type ApiContext, type ApiHandler } from './server/api-context.ts'
import type { RequestContext } from './server/request-context.ts'
import { deployStack } from './releases/deploy.ts'
import { listReleases, showHistory, showProgress } from './releases/reports.ts'
import { planRollback, rollBackStack } from './releases/rollback.ts'
import { getTicket, refuseOldDeploy } from './releases/tickets.ts'
import { inspectRestorePoint, rollBackData } from './restore-points/handlers.ts'
import { runJob } from './services/jobs.ts'
import {
  createService,
  explainService,
  inspectService,
  listServices,
  removeService,
  renewRegistryAuth,
  updateService,
} from './services/services.ts'
import { inspectTask, listTasks } from './services/tasks.ts'
import { validateService } from './services/validate-service.ts'
import {
  getClusterStats,
  getRouteHistory,
  getServiceHistory,
  reportHistory,
  reportRouteHistory,
  reportStats,
} from './stats/stats.ts'
import { getNodeUsage, getServiceUsage, reportUsage } from './stats/usage.ts'
import { getInfo, getVersion, handlePing, inspectDistribution } from './system/system.ts'
import { createOneOff } from './task-sessions/create-one-off.ts'
import { findRunningTask } from './task-sessions/running-task.ts'
import { isTaskSessionPath } from './task-sessions/task-sessions.ts'
import { listDisruptions, reportDisruptions } from './traffic/disruptions.ts'
import {
  createPreview,
  inspectTraffic,
  promoteCanary,
  rebalanceService,
  reportTraffic,
  wakeOnRequest,
  wakeService,
} from './traffic/handlers.ts'
import { importVolume } from './volumes/import-volume.ts'
import { moveVolume } from './volumes/move-volume.ts'
import { removeOwnCopy, removeVolume } from './volumes/remove-volume.ts'
import { inspectVolume, listVolumes } from './volumes/volumes.ts'
import { watchCluster } from './watch/watch.ts'

type Row<Name extends EndpointName> = readonly [
  /** The lowest role that may send the request. It can depend on the still encoded parameter. */
  role: UserRole | ((parameter: string) => UserRole),
  /** `audit` if the request may change something, or reveals keys or the daemon's logs. */
  audit: 'audit' | 'no-audit',
  handle: ApiHandler<Name>,
]

/**
 * The endpoints that have no row in the routing table, because `serveContainerRequest` and the
 * node's engine serve them.
 */
type EngineEndpoint = `POST /networks/{}/${'connect' | 'disconnect'}`

type Serve = (context: ApiContext, request: RequestContext) => Promise<void> | void

/** The role for inspecting a certificate. Here a reader may also use a name with a wildcard. */
const certificateReader = readerOr('deployer', /^[\w*%.-]+$/)

/** The role, the audit rule and the handler of each of the `Endpoints`. */
const table: { readonly [Name in Exclude<EndpointName, EngineEndpoint>]: Row<Name> } = {
  'GET /_ping': ['reader', 'no-audit', handlePing],
  'GET /version': ['reader', 'no-audit', getVersion],
  'GET /info': ['reader', 'no-audit', getInfo],
  'GET /nodes': ['reader', 'no-audit', listNodes],
  'GET /nodes/{}': [readerOr('admin'), 'no-audit', inspectNode],
  'DELETE /nodes/{}': ['admin', 'audit', removeNode],
  'POST /nodes/{}/update': ['admin', 'audit', updateNode],
  'GET /services': ['reader', 'no-audit', listServices],
  'POST /services/create': ['deployer', 'audit', createService],
  'GET /services/{}': [readerOr('deployer'), 'no-audit', inspectService],
  'DELETE /services/{}': ['deployer', 'audit', removeService],
  'POST /services/{}/update': ['deployer', 'audit', updateService],
  'POST /services/{}/registry-auth': ['deployer', 'audit', renewRegistryAuth],
  'POST /services/{}/run': ['deployer', 'audit', runJob],
  'POST /services/{}/one-offs': ['deployer', 'audit', createOneOff],
  'GET /services/{}/explanation': [readerOr('deployer'), 'no-audit', explainService],
  'GET /services/{}/traffic': [readerOr('deployer'), 'no-audit', inspectTraffic],
  'POST /services/{}/promote': ['deployer', 'audit', promoteCanary],
  'POST /services/{}/preview': ['deployer', 'audit', createPreview],
  'POST /services/{}/wake': ['deployer', 'audit', wakeOnRequest],
  'POST /services/{}/rebalance': ['deployer', 'audit', rebalanceService],
  'GET /services/{}/logs': [readerOr('deployer'), 'no-audit', serviceLogs],
  'GET /secrets': ['reader', 'no-audit', listData.bind(null, 'secret')],
  'POST /secrets/create': ['deployer', 'audit', createData.bind(null, 'secret')],
  'GET /secrets/{}': [readerOr('deployer'), 'no-audit', inspectData.bind(null, 'secret')],
  'DELETE /secrets/{}': ['deployer', 'audit', removeData.bind(null, 'secret')],
  'POST /secrets/{}/update': ['deployer', 'audit', updateData.bind(null, 'secret')],
  'POST /mesh/secrets/put': ['deployer', 'audit', putData.bind(null, 'secret')],
  'GET /configs': ['reader', 'no-audit', listData.bind(null, 'config')],
  'POST /configs/create': ['deployer', 'audit', createData.bind(null, 'config')],
  'GET /configs/{}': [readerOr('deployer'), 'no-audit', inspectData.bind(null, 'config')],
  'DELETE /configs/{}': ['deployer', 'audit', removeData.bind(null, 'config')],
  'POST /configs/{}/update': ['deployer', 'audit', updateData.bind(null, 'config')],
  'POST /mesh/configs/put': ['deployer', 'audit', putData.bind(null, 'config')],
  'GET /tasks': ['reader', 'no-audit', listTasks],
  'GET /tasks/{}': [readerOr('deployer'), 'no-audit', inspectTask],
  'GET /tasks/{}/logs': [readerOr('deployer'), 'no-audit', taskLogs],
  'GET /mesh/stacks/{}/ticket': ['deployer', 'no-audit', refuseOldDeploy],
  'GET /mesh/releases': ['reader', 'no-audit', listReleases],
  'GET /mesh/releases/{}': ['reader', 'no-audit', showHistory],
  'GET /mesh/releases/{}/ticket': ['deployer', 'no-audit', getTicket],
  'POST /mesh/releases/{}': ['deployer', 'audit', deployStack],
  'GET /mesh/releases/{}/progress': ['deployer', 'no-audit', showProgress],
  'GET /mesh/releases/{}/rollback': ['deployer', 'no-audit', planRollback],
  'POST /mesh/releases/{}/rollback': ['deployer', 'audit', rollBackStack],
  'POST /mesh/services/validate': ['deployer', 'no-audit', validateService],
  'POST /mesh/networks/validate': ['deployer', 'no-audit', validateNetwork],
  'POST /mesh/networks/{}/isolation': ['deployer', 'audit', isolateNetwork],
  'GET /mesh/running-task/{}': ['deployer', 'no-audit', findRunningTask],
  'GET /mesh/logs': ['admin', 'no-audit', nodeLogs],
  'GET /mesh/logs/removed': ['admin', 'no-audit', reportRemovedTasks],
  'GET /mesh/access': ['reader', 'no-audit', listAccess],
  'POST /mesh/access/validate': ['deployer', 'no-audit', previewAccess],
  'GET /mesh/edge': ['reader', 'no-audit', inspectEdge],
  'GET /mesh/edge/aliases': ['reader', 'no-audit', listAliases],
  'POST /mesh/edge': ['deployer', 'audit', updateEdge],
  'GET /mesh/edge/watcher': ['deployer', 'no-audit', takeWatcherHeartbeat],
  'GET /mesh/routes': ['reader', 'no-audit', listRoutes],
  'GET /mesh/routes/outages': ['reader', 'no-audit', listRouteOutages],
  'GET /mesh/routes/inspect': ['reader', 'no-audit', inspectRoute],
  'GET /mesh/routes/explain': [
    'reader',
    'no-audit',
    lazily(async () => (await import('./edge/route-explanation.ts')).explainRoute),
  ],
  'GET /mesh/ingress': ['reader', 'no-audit', listIngress],
  'GET /mesh/ingress/self': ['admin', 'no-audit', reportIngress],
  'GET /mesh/addresses': ['reader', 'no-audit', listAddresses],
  'POST /mesh/addresses': ['admin', 'audit', addAddress],
  'POST /mesh/addresses/{}/move': ['admin', 'audit', moveAddress],
  'DELETE /mesh/addresses/{}': ['admin', 'audit', removeAddress],
  'GET /mesh/calls': ['reader', 'no-audit', listCalls],
  'GET /mesh/disruptions': ['reader', 'no-audit', listDisruptions],
  'GET /mesh/disruptions/self': ['admin', 'no-audit', reportDisruptions],
  'GET /mesh/calls/self': ['admin', 'no-audit', reportCalls],
  'GET /mesh/tap': [
    'reader',
    'no-audit',
    lazily(async () => (await import('./tap/tap.ts')).streamTap),
  ],
  'GET /mesh/tap/self': [
    'admin',
    'no-audit',
    lazily(async () => (await import('./tap/tap.ts')).reportTap),
  ],
  'GET /mesh/stats': ['reader', 'no-audit', getClusterStats],
  'GET /mesh/stats/nodes/{}': ['reader', 'no-audit', listNodeLinks],
  'GET /mesh/stats/nodes/{}/usage': ['reader', 'no-audit', getNodeUsage],
  'GET /mesh/stats/links/self': ['admin', 'no-audit', reportLinks],
  'GET /mesh/stats/route': ['reader', 'no-audit', getRouteHistory],
  'GET /mesh/stats/self': ['admin', 'no-audit', reportStats],
  'GET /mesh/stats/self/route': ['admin', 'no-audit', reportRouteHistory],
  'GET /mesh/stats/self/{}': ['admin', 'no-audit', reportHistory],
  'GET /mesh/stats/services/{}': [readerOr('admin'), 'no-audit', getServiceHistory],
  'GET /mesh/stats/services/{}/usage': [readerOr('admin'), 'no-audit', getServiceUsage],
  'GET /mesh/stats/usage/self': ['admin', 'no-audit', reportUsage],
  'GET /mesh/traffic/self': ['admin', 'no-audit', reportTraffic],
  'POST /mesh/traffic/wake/{}': ['admin', 'audit', wakeService],
  'GET /mesh/doctor': ['reader', 'no-audit', doctorHandlers.report],
  'GET /mesh/lego/self': ['admin', 'no-audit', sendLegoProblem],
  'GET /mesh/programs/self': ['admin', 'no-audit', sendProgramProblems],
  'GET /mesh/doctor/self': ['admin', 'no-audit', doctorHandlers.observation],
  'GET /mesh/doctor/firewall': ['reader', 'no-audit', doctorHandlers.firewalls],
  'GET /mesh/doctor/firewall/self': ['admin', 'no-audit', doctorHandlers.ownFirewall],
  'GET /mesh/debug/state': ['admin', 'audit', doctorHandlers.state],
  'GET /mesh/debug/nodes/{}': ['admin', 'audit', doctorHandlers.nodeFiles],
  'POST /mesh/prune': ['admin', 'audit', pruneNodes],
  'POST /mesh/prune/self': ['admin', 'audit', pruneOwnNode],
  'GET /mesh/settings': ['admin', 'no-audit', listSettings],
  'GET /mesh/settings/self': ['admin', 'no-audit', reportSettings],
  'GET /mesh/import': ['admin', 'no-audit', listImportFacts],
  'GET /mesh/import/self': ['admin', 'no-audit', reportImportFacts],
  'GET /mesh/import/probe': [
    'admin',
    'no-audit',
    lazily(async () => (await import('./edge/site-probe.ts')).probeSite),
  ],
  'GET /mesh/node-presets': ['admin', 'no-audit', listNodePresets],
  'POST /mesh/node-presets/{}': ['admin', 'audit', putNodePreset],
  'GET /mesh/watch': ['reader', 'no-audit', watchCluster],
  'GET /mesh/whoami': ['reader', 'no-audit', inspectCaller],
  'GET /mesh/users': ['admin', 'no-audit', listUsers],
  'POST /mesh/users/create': ['admin', 'audit', createUser],
  'DELETE /mesh/users/{}': ['admin', 'audit', removeUser],
  'GET /mesh/audit': ['admin', 'no-audit', listAudit],
  'GET /mesh/audit/self': ['admin', 'no-audit', reportAudit],
  'GET /mesh/certificates': ['reader', 'no-audit', listCertificates],
  'POST /mesh/certificates': ['deployer', 'audit', addCertificate],
  'GET /mesh/certificates/{}': [certificateReader, 'no-audit', inspectCertificate],
  'GET /mesh/certificates/{}/export': ['admin', 'audit', exportCertificate],
  'DELETE /mesh/certificates/{}': ['deployer', 'audit', removeCertificate],
  'POST /mesh/certificates/rotate-account': ['admin', 'audit', rotateAccount],
  'POST /mesh/certificates/{}/renew': ['deployer', 'audit', renewCertificate],
  'GET /mesh/restore-points/{}': ['deployer', 'no-audit', inspectRestorePoint],
  'POST /mesh/restore-points/{}/rollback': ['deployer', 'audit', rollBackData],
  'GET /mesh/volumes': ['reader', 'no-audit', listVolumes],
  'GET /mesh/volumes/{}': [readerOr('deployer'), 'no-audit', inspectVolume],
  'DELETE /mesh/volumes/{}': ['deployer', 'audit', removeVolume],
  'DELETE /mesh/volumes/self/{}': ['admin', 'audit', removeOwnCopy],
  'POST /mesh/volumes/{}/import': ['deployer', 'audit', importVolume],
  'GET /mesh/backup-targets': ['reader', 'no-audit', listTargets],
  'POST /mesh/backup-targets': ['admin', 'audit', addTarget],
  'POST /mesh/backup-targets/{}/update': ['admin', 'audit', updateTarget],
  'DELETE /mesh/backup-targets/{}': ['admin', 'audit', removeTarget],
  'GET /mesh/backups': ['reader', 'no-audit', listBackups],
  'GET /mesh/backups/gaps': ['reader', 'no-audit', listGaps],
  'POST /mesh/backups/restore': ['deployer', 'audit', restoreMount],
  'GET /mesh/backups/passwords': ['admin', 'audit', listPasswords],
  'POST /mesh/recovery': ['admin', 'audit', recoverCluster],
  'POST /mesh/volumes/{}/restore': ['deployer', 'audit', restoreVolume.bind(null, 'restore')],
  'POST /mesh/volumes/{}/failover': ['deployer', 'audit', restoreVolume.bind(null, 'failover')],
  'GET /mesh/volumes/{}/dump': ['deployer', 'audit', sendDump],
  'POST /mesh/backups/run': ['deployer', 'audit', requestRun.bind(null, 'backup')],
  'POST /mesh/backups/verify': ['deployer', 'audit', requestRun.bind(null, 'verify')],
  'POST /mesh/volumes/{}/move': ['deployer', 'audit', moveVolume],
  'GET /mesh/notifications': ['reader', 'no-audit', listNotifications],
  'POST /mesh/notifications/receivers': ['admin', 'audit', addReceiver],
  'DELETE /mesh/notifications/receivers/{}': ['admin', 'audit', removeReceiver],
  'POST /mesh/notifications/receivers/{}/test': ['admin', 'audit', testReceiver],
  'GET /mesh/images': ['reader', 'no-audit', listImages],
  'POST /mesh/images/validate': ['deployer', 'no-audit', validatePush],
  'POST /mesh/image-blobs/{}': ['deployer', 'audit', uploadBlob],
  'POST /mesh/images/{*}/push': ['deployer', 'audit', pushImage],
  'POST /mesh/images/{*}/ports': ['deployer', 'audit', readExposedPorts],
  'DELETE /mesh/images/{*}': ['deployer', 'audit', removeImage],
  'GET /metrics': ['reader', 'no-audit', getMetrics],
  'GET /mesh/snapshot': ['admin', 'audit', saveSnapshot],
  'POST /mesh/snapshot': ['admin', 'audit', restoreSnapshot],
  'GET /mesh/snapshots': ['admin', 'no-audit', listSavedSnapshots],
  'GET /mesh/snapshots/{}': ['admin', 'audit', readSavedSnapshot],
  'GET /swarm': ['admin', 'audit', inspectSwarm],
  'POST /swarm/update': ['admin', 'audit', updateSwarm],
  'POST /swarm/init': ['admin', 'audit', reinitSwarm],
  'POST /swarm/join': ['admin', 'audit', rejectJoin],
  'POST /swarm/leave': ['admin', 'audit', leaveSwarm],
  'GET /swarm/unlockkey': ['admin', 'audit', getUnlockKey],
  'POST /swarm/unlock': ['admin', 'audit', rejectUnlock],
  'GET /events': ['reader', 'no-audit', streamEvents],
  'GET /distribution/{*}/json': ['deployer', 'no-audit', inspectDistribution],
  'GET /networks': ['reader', 'no-audit', listNetworks],
  'POST /networks/create': ['deployer', 'audit', createNetwork],
  'POST /networks/prune': ['deployer', 'audit', pruneNetworks],
  'GET /networks/{}': [readerOr('deployer'), 'no-audit', inspectNetwork],
  'DELETE /networks/{}': ['deployer', 'audit', removeNetwork],
}

/** The rows of the routing table, each with the pattern of its path. */
export const routes = Object.entries(table).map(([endpoint, [role, audit, handle]]) => {
  const [method, path] = endpoint.split(' ') as ['GET' | 'POST' | 'DELETE', string]
  const pattern = new RegExp(`^${path.replace('{*}', '(.+)').replace('{}', '([^/]+)')}/?$`)
  return { method, path, pattern, role, isAudited: audit === 'audit', handle }
})

/** The permission that a request needs, and what the routing table has for it. */
export type RouteMatch = Permission &
  (
    | { readonly kind: 'found'; readonly handle: Serve; readonly reference: string }
    | { readonly kind: 'wrong-method'; readonly allowed: readonly string[] }
    | { readonly kind: 'not-found' }
  )

/**
 * Looks up a request. HEAD is routed as GET, and Node omits the response body.
 *
 * @param path - Without the version prefix and the query, and still percent-encoded.
 */
export function matchRoute(method: string, path: string): RouteMatch {
  const candidates = routes.filter((route) => route.pattern.test(path))
  const routeMethod = method === 'HEAD' ? 'GET' : method
  const route = candidates.find((candidate) => candidate.method === routeMethod)
  if (route === undefined) {
    const permission = enginePermission(routeMethod, path)
    if (candidates.length === 0) return { kind: 'not-found', ...permission }
    const allowed = candidates.map((candidate) => candidate.method)
    return { kind: 'wrong-method', allowed, ...permission }
  }
  const { pattern, isAudited, handle } = route
  const parameter = pattern.exec(path)?.[1] ?? ''
  const declared = typeof route.role === 'string' ? route.role : route.role(parameter)
  const role = roleOn(path, declared)
  // A path that needs an admin here may lead to another endpoint; see `roleOn`.
  const admitsReleaser = role !== 'admin' && releaserEndpoints.has(`${route.method} ${route.path}`)
  return {
    kind: 'found',
    role,
    isAudited,
    admitsReleaser,
    handle,
    reference: decodeParameter(parameter),
  }
}

/** The lowest role that may take over a connection. Every such request is audited. */
export const upgradeRole = (path: string): UserRole =>
  isTaskSessionPath(path) ? roleOn(path, 'deployer') : enginePermission('UPGRADE', path).role

const decodeParameter = (text: string): string => orNull(() => decodeURIComponent(text)) ?? text
