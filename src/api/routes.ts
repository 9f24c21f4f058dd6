import { dataKinds, type DataKind } from '#model/secrets/data-object.ts'
import { listAudit, reportAudit } from './auth/audit.ts'
import { createUser, inspectCaller, listUsers, removeUser } from './auth/users.ts'
import { reinitSwarm, rejectJoin } from './cluster/join-request.ts'
import {
  addCertificate,
  inspectCertificate,
  listCertificates,
  removeCertificate,
  renewCertificate,
} from './certificates/certificates.ts'
import { leaveSwarm } from './cluster/leave.ts'
import { listNodePresets, putNodePreset } from './cluster/node-presets.ts'
import { inspectNode, listNodes, removeNode, updateNode } from './cluster/nodes.ts'
import { restoreSnapshot, saveSnapshot } from './cluster/snapshot.ts'
import {
  getUnlockKey,
  inspectSwarm,
  rejectUnlock,
  rotateGossipKey,
  updateSwarm,
} from './cluster/swarm.ts'
import { doctorHandlers } from './doctor/handlers.ts'
import { inspectEdge, updateEdge } from './edge/edge-settings.ts'
import { listRoutes } from './edge/route-list.ts'
import { streamEvents } from './events/events.ts'
import { serviceLogs, taskLogs } from './logs/logs.ts'
import { nodeLogs } from './logs/node-logs.ts'
import { listIngress, reportIngress } from './metrics/ingress-status.ts'
import { getMetrics } from './metrics/metrics.ts'
import { createNetwork, validateNetwork } from './networks/create-network.ts'
import { inspectNetwork, listNetworks } from './networks/networks.ts'
import { pruneNetworks, removeNetwork } from './networks/remove-network.ts'
import {
  createData,
  inspectData,
  listData,
  removeData,
  updateData,
} from './secrets/data-objects.ts'
import { putData } from './secrets/rotate.ts'
import type { ApiContext } from './server/api-context.ts'
import type { RequestContext } from './server/request-context.ts'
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
import { getClusterStats, getServiceHistory, reportHistory, reportStats } from './stats/stats.ts'
import { getInfo, getVersion, handlePing, inspectDistribution } from './system/system.ts'
import { findRunningTask } from './task-sessions/running-task.ts'
import { watchCluster } from './watch/watch.ts'

type Handler = (context: ApiContext, request: RequestContext) => Promise<void> | void

/** An endpoint that meshd implements itself. */
export interface ApiRoute {
  readonly method: string
  /** Has at most one parameter: `{}` matches one path segment, and `{*}` one or more. */
  readonly path: string
  readonly handle: Handler
}

/** The routing table. Paths have no version prefix. Those under `/mesh` are meshd's extensions. */
export const routes: readonly ApiRoute[] = [
  { method: 'GET', path: '/_ping', handle: handlePing },
  { method: 'GET', path: '/version', handle: getVersion },
  { method: 'GET', path: '/info', handle: getInfo },
  { method: 'GET', path: '/nodes', handle: listNodes },
  { method: 'GET', path: '/nodes/{}', handle: inspectNode },
  { method: 'DELETE', path: '/nodes/{}', handle: removeNode },
  { method: 'POST', path: '/nodes/{}/update', handle: updateNode },
  { method: 'GET', path: '/services', handle: listServices },
  { method: 'POST', path: '/services/create', handle: createService },
  { method: 'GET', path: '/services/{}', handle: inspectService },
  { method: 'DELETE', path: '/services/{}', handle: removeService },
  { method: 'POST', path: '/services/{}/update', handle: updateService },
  { method: 'POST', path: '/services/{}/registry-auth', handle: renewRegistryAuth },
  { method: 'POST', path: '/services/{}/run', handle: runJob },
  { method: 'GET', path: '/services/{}/explanation', handle: explainService },
  { method: 'GET', path: '/services/{}/logs', handle: serviceLogs },
  ...dataKinds.flatMap(dataRoutes),
  { method: 'GET', path: '/tasks', handle: listTasks },
  { method: 'GET', path: '/tasks/{}', handle: inspectTask },
  { method: 'GET', path: '/tasks/{}/logs', handle: taskLogs },
  { method: 'POST', path: '/mesh/services/validate', handle: validateService },
  { method: 'POST', path: '/mesh/networks/validate', handle: validateNetwork },
  { method: 'GET', path: '/mesh/running-task/{}', handle: findRunningTask },
  { method: 'GET', path: '/mesh/logs', handle: nodeLogs },
  { method: 'POST', path: '/mesh/gossip-key/rotate', handle: rotateGossipKey },
  { method: 'GET', path: '/mesh/edge', handle: inspectEdge },
  { method: 'POST', path: '/mesh/edge', handle: updateEdge },
  { method: 'GET', path: '/mesh/routes', handle: listRoutes },
  { method: 'GET', path: '/mesh/ingress', handle: listIngress },
  { method: 'GET', path: '/mesh/ingress/self', handle: reportIngress },
  { method: 'GET', path: '/mesh/stats', handle: getClusterStats },
  { method: 'GET', path: '/mesh/stats/self', handle: reportStats },
  { method: 'GET', path: '/mesh/stats/self/{}', handle: reportHistory },
  { method: 'GET', path: '/mesh/stats/services/{}', handle: getServiceHistory },
  { method: 'GET', path: '/mesh/doctor', handle: doctorHandlers.report },
  { method: 'GET', path: '/mesh/doctor/self', handle: doctorHandlers.observation },
  { method: 'GET', path: '/mesh/debug/state', handle: doctorHandlers.state },
  { method: 'GET', path: '/mesh/debug/nodes/{}', handle: doctorHandlers.nodeFiles },
  { method: 'GET', path: '/mesh/node-presets', handle: listNodePresets },
  { method: 'POST', path: '/mesh/node-presets/{}', handle: putNodePreset },
  { method: 'GET', path: '/mesh/watch', handle: watchCluster },
  { method: 'GET', path: '/mesh/whoami', handle: inspectCaller },
  { method: 'GET', path: '/mesh/users', handle: listUsers },
  { method: 'POST', path: '/mesh/users/create', handle: createUser },
  { method: 'DELETE', path: '/mesh/users/{}', handle: removeUser },
  { method: 'GET', path: '/mesh/audit', handle: listAudit },
  { method: 'GET', path: '/mesh/audit/self', handle: reportAudit },
  { method: 'GET', path: '/mesh/certificates', handle: listCertificates },
  { method: 'POST', path: '/mesh/certificates', handle: addCertificate },
  { method: 'GET', path: '/mesh/certificates/{}', handle: inspectCertificate },
  { method: 'DELETE', path: '/mesh/certificates/{}', handle: removeCertificate },
  { method: 'POST', path: '/mesh/certificates/{}/renew', handle: renewCertificate },
  { method: 'GET', path: '/metrics', handle: getMetrics },
  { method: 'GET', path: '/mesh/snapshot', handle: saveSnapshot },
  { method: 'POST', path: '/mesh/snapshot', handle: restoreSnapshot },
  { method: 'GET', path: '/swarm', handle: inspectSwarm },
  { method: 'POST', path: '/swarm/update', handle: updateSwarm },
  { method: 'POST', path: '/swarm/init', handle: reinitSwarm },
  { method: 'POST', path: '/swarm/join', handle: rejectJoin },
  { method: 'POST', path: '/swarm/leave', handle: leaveSwarm },
  { method: 'GET', path: '/swarm/unlockkey', handle: getUnlockKey },
  { method: 'POST', path: '/swarm/unlock', handle: rejectUnlock },
  { method: 'GET', path: '/events', handle: streamEvents },
  { method: 'GET', path: '/distribution/{*}/json', handle: inspectDistribution },
  { method: 'GET', path: '/networks', handle: listNetworks },
  { method: 'POST', path: '/networks/create', handle: createNetwork },
  { method: 'POST', path: '/networks/prune', handle: pruneNetworks },
  { method: 'GET', path: '/networks/{}', handle: inspectNetwork },
  { method: 'DELETE', path: '/networks/{}', handle: removeNetwork },
]

function dataRoutes(kind: DataKind): ApiRoute[] {
  return [
    { method: 'GET', path: `/${kind}s`, handle: listData.bind(null, kind) },
    { method: 'POST', path: `/${kind}s/create`, handle: createData.bind(null, kind) },
    { method: 'GET', path: `/${kind}s/{}`, handle: inspectData.bind(null, kind) },
    { method: 'DELETE', path: `/${kind}s/{}`, handle: removeData.bind(null, kind) },
    { method: 'POST', path: `/${kind}s/{}/update`, handle: updateData.bind(null, kind) },
    { method: 'POST', path: `/mesh/${kind}s/put`, handle: putData.bind(null, kind) },
  ]
}

/** The result of looking up a request in the routing table. */
export type RouteMatch =
  | { readonly kind: 'found'; readonly handle: Handler; readonly reference: string }
  | { readonly kind: 'wrong-method'; readonly allowed: readonly string[] }
  | { readonly kind: 'not-found' }

const compiledRoutes = routes.map((route) => ({
  ...route,
  pattern: new RegExp(`^${route.path.replace('{*}', '(.+)').replace('{}', '([^/]+)')}/?$`),
}))

/** Finds the handler for a request. HEAD is routed as GET, and Node omits the response body. */
export function matchRoute(method: string, path: string): RouteMatch {
  const candidates = compiledRoutes.filter((route) => route.pattern.test(path))
  const routeMethod = method === 'HEAD' ? 'GET' : method
  const route = candidates.find((candidate) => candidate.method === routeMethod)
  if (route !== undefined) {
    return { kind: 'found', handle: route.handle, reference: extractReference(route.pattern, path) }
  }
  if (candidates.length === 0) return { kind: 'not-found' }
  return { kind: 'wrong-method', allowed: candidates.map((candidate) => candidate.method) }
}

function extractReference(pattern: RegExp, path: string): string {
  const part = pattern.exec(path)?.[1] ?? ''
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}
