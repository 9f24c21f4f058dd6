import { fallbackSuffix } from '#model/edge/table/fallback.ts'
import { stateOf } from '#model/edge/link/linked-router.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import { recordOfContainer, servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { selectedNodes } from '#model/cluster/edge-nodes.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import {
  observedNodes,
  type Examination,
  type RouteExamination,
} from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { countOf, listOf, namesOf, withCause } from '#model/formats/words.ts'
import { startWatcherCommand } from '#model/edge/settings.ts'
import { routeLabel } from '#model/edge/read/mesh-route.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { activeServicesOf } from '#model/service.ts'
import { asArgument, checkEachNode, distinct, gapOf, type DoctorCheck } from './check.ts'
import type { Condition } from './condition.ts'
import { maxListenDelayMs } from './service-rules.ts'
import { failingRequests, unservedFindings } from './unserved-rules.ts'

const maxBrokenRoutes = 10
const selectNodes =
  'give a node the label with `meshctl node update`, or run `meshctl edge update --constraint`'

const finding = (what: string, hint: string): Finding => ({ severity: 'warning', what, hint })

/** Reports routes of the edge that reach no target or are in conflict, and labels that the edge does not read. */
export const routesCheck: DoctorCheck = {
  name: 'routes',
  findings: (examination, { down }) => [
    ...checkSwitch(examination),
    ...checkEdgeIsOff(examination),
    ...unservedFindings(examination, down.size > 0, 'route'),
    ...checkFormerPorts(examination),
    ...checkRoutes(examination),
    ...checkWatchedFiles(examination),
    ...checkWatcher(examination),
    ...checkFallbackPorts(examination),
    ...failingRequests(examination, 'route'),
    ...checkResponses(examination),
    ...checkAccessLogs(examination),
    ...checkHistories(examination),
    ...checkBouncers(examination),
  ],
  gaps({ routes, activeServices, hasQuorum }, findings) {
    // A worker does not know which services are stopped, and `published-ports` may have the finding.
    const unserved = routes?.unserved?.filter(
      (it) => hasQuorum === null || activeServices.includes(it.service),
    )
    return findings.length > 0 ? [] : gapOf('', distinct(unserved ?? [], 'route'), 'no task')
  },
  summary({ routes, hasQuorum, nodes, self }) {
    if (!routes) return { skipped: 'the edge is disabled' }
    const edgeNodes = namesOf(routes.selection?.nodes ?? [])
    const isOnEdge = nodes.some(({ id, name }) => id === self && edgeNodes.includes(name))
    // A worker outside the edge gets neither the labels of routes nor the dynamic file.
    if (hasQuorum === null && routes.selection !== undefined && !isOnEdge) {
      return { skipped: 'needs a manager, or a node that serves the edge' }
    }
    if (routes.count === 0) return { skipped: 'the edge has no route' }
    return `${countOf(routes.count, 'route')}${edgeNodes.length > 0 ? ` on ${listOf(edgeNodes)}` : ''}`
  },
}

/** Reports the services with `mesh.route` while the edge is off. Traefik's labels may be meant for a Traefik. */
function checkEdgeIsOff({ view: { catalog }, hasQuorum }: Examination): Finding[] {
  if (hasQuorum === null || storedEdgeSettings(catalog).Enabled) return []
  const sites = activeServicesOf(catalog).filter(({ labels }) => labels[routeLabel] !== undefined)
  if (sites.length === 0) return []
  const what = `the edge is off, so nothing serves the routes of ${listOf(namesOf(sites))}`
  return [{ ...finding(what, 'run `meshctl edge enable`'), topic: 'disabled-edge' }]
}

/** Reports the sites that work only until their tasks restart, because a change has named a closed port. */
function checkFormerPorts({ routes }: Examination): Finding[] {
  const groups = Map.groupBy(routes?.atFormerPort ?? [], (it) => `${it.service} ${it.port}`)
  return [...groups.values()].flatMap((group): Finding | [] => {
    if (group[0] === undefined) return []
    const { service, port, formerPort } = group[0]
    return {
      severity: 'warning',
      what: `the next restart of ${service} takes down route ${listOf(distinct(group, 'route'))}`,
      why: `the labels name port ${port}, which is closed; the running tasks still serve at the former port ${formerPort}`,
      hint: 'correct the port in the labels, and deploy again',
    }
  })
}

function checkRoutes({ routes }: Examination): Finding[] {
  if (!routes) return []
  const { broken, conflicts, trust, failingServers, listings } = routes
  const correct = 'correct the label or the file; `meshctl route ls` lists all problems'
  const findings = [
    ...broken.map((what): Finding => ({ severity: 'error', what, hint: correct })),
    ...conflicts.map((what) => finding(what, correct)),
  ].slice(0, maxBrokenRoutes)

  for (const text of trust.slice(0, maxBrokenRoutes)) {
    findings.push(finding(text, 'list the proxies exactly with `meshctl edge update --trust`'))
  }
  if (failingServers.length > 0) {
    const problem = `the health check fails for ${listOf(failingServers)}`
    const remedy = failingServers.some((server) => server.includes(fallbackSuffix))
      ? "the hosts that have not moved need the Swarm's Traefik; repeat the last `meshctl swarm import`, or if the Swarm is gone, run `meshctl edge update --fallback-rm`"
      : 'start the server, or correct its labels, or its file with `meshctl edge apply`'
    findings.push(finding(problem, remedy))
  }
  for (const { subject, problem, hint } of listings.slice(0, maxBrokenRoutes)) {
    findings.push(finding(`${subject}: ${problem}`, hint))
  }
  return [...selectionFindings(routes), ...findings]
}

/** Reports files that `edge apply --watch` could not apply. They may hold a new guard, or a renewed certificate. */
function checkWatchedFiles({ view }: Examination): Finding[] {
  const { UnappliedPath } = storedEdgeSettings(view.catalog)
  if (!UnappliedPath) return []
  const what = `the latest change of ${quote(UnappliedPath)} is not in effect`
  const why =
    'a dynamic file or a certificate is broken or missing, so the edge keeps its last good version'
  const hint = 'correct the mistake that the log of `meshctl edge apply --watch` names'
  return [{ ...finding(what, hint), why }]
}

/** Reports that nothing follows the dynamic files which the imported Traefik followed. */
function checkWatcher(examination: Examination): Finding[] {
  const { catalog } = examination.view
  const { Enabled, FileSource } = storedEdgeSettings(catalog)
  const isWatched = observedNodes(examination).some(
    ({ role, observation }) => role === 'manager' && observation.hasFileWatcher,
  )
  if (!Enabled || !FileSource || isWatched) return []

  const node = nodeById(catalog, FileSource.Node)?.name ?? "Traefik's machine"
  const what = "no watcher follows Traefik's dynamic files"
  const why =
    'edits of these files, and renewals of the certificates that they name, do not reach the edge'
  const hint = `run \`${startWatcherCommand}\` on ${node}; or apply the files by hand from now on, with \`meshctl edge apply FOLDER\``
  return [{ ...finding(what, hint), why }]
}

/** Reports a switch from Traefik that has stopped halfway, and a retired Traefik that runs again. */
function checkSwitch(examination: Examination): Finding[] {
  const { catalog, observed } = examination.view
  const { Switch } = storedEdgeSettings(catalog)
  const node = Switch && nodeById(catalog, Switch.Node)
  if (!Switch || !node) return []

  const { Phase, Container } = Switch
  const traefik = `the container ${Container} on ${node.name}`
  const back = '`meshctl edge import --back`'
  if (Phase !== 'done') {
    const what = `the switch ${Phase === 'switching' ? 'from' : 'back to'} ${traefik} is not finished`
    const hint = `on that node, run \`meshctl edge import ${Container} --switch\` for the edge, or ${back} for Traefik`
    return [{ severity: 'error', what, hint }]
  }

  // A node lists its containers only if they get routes, so a taken port counts as a sign too.
  const running = [...(observed.listings?.get(node.id)?.records.values() ?? [])]
  const isListed = running.some(({ name }) => name === Container)
  const { ports } = observedNodes(examination).find(({ id }) => id === node.id)?.observation ?? {}
  const isBlocked = ports?.some(
    ({ service, bindError, isPartlyBound }) => !service && bindError !== null && !isPartlyBound,
  )
  if (!isListed && !isBlocked) return []
  return [
    {
      severity: 'error',
      what: `the retired Traefik ${isListed ? 'runs' : 'may run'} again, as ${traefik}`,
      why: "on the ports that it holds, the edge's routes and guards have no effect",
      hint: `run \`docker update --restart no ${Container}\` and \`docker stop ${Container}\`, and take it out of whatever has started it; to keep it, run ${back}`,
    },
  ]
}

/** Reports the nodes that may not have closed the ports of a Swarm's Traefik to outsiders. */
function checkFallbackPorts({ view: { catalog, observed } }: Examination): Finding[] {
  const { Servers = [], Ports = {} } = storedEdgeSettings(catalog).Fallback ?? {}
  return Servers.flatMap(({ Node, Address }) => {
    const node = nodeById(catalog, Node)
    const hasRules = node && !observed.nodes.get(node.id)?.networkError
    if (hasRules) return []
    const what = `ports ${Object.values(Ports).join(', ')} of the Swarm's Traefik on ${node?.name ?? Address} may be open to outsiders`
    const why = 'only a node with working nftables closes them'
    return { ...finding(what, 'repair that node, or close them in your firewall'), why }
  })
}

function selectionFindings({ selection }: RouteExamination): Finding[] {
  if (selection === undefined || selection.nodes.some(({ isDown }) => !isDown)) return []
  const names = selection.nodes.map(({ name }) => name)
  const constraints = selection.constraints.join(' and ')
  const why =
    names.length === 0
      ? `none meets ${constraints}`
      : `only ${listOf(names)} can, by ${constraints}`
  const hint = names.length === 0 ? selectNodes : `bring such a node back, ${selectNodes}`
  return [{ severity: 'error', what: 'no running node serves the edge', why, hint }]
}

/** Reports targets that look usable but fail, such as a task that has closed its port again, or speaks TLS. */
function checkResponses(examination: Examination): Finding[] {
  const explained = new Set(examination.routes?.unserved?.map(({ service }) => service))
  const refusing = observedNodes(examination).flatMap((it) => it.observation.refusingTargets)
  return checkEachNode(examination, function* ({ observation }): Generator<Finding> {
    const { refusingTargets, gatewayErrors, ports } = observation
    for (const target of refusingTargets) {
      const [name = '', port] = target.split(':')
      const what = `${asArgument(name, 'a target')} runs, but refuses connections to port ${Number(port)} of its route`
      const hint = 'read its log, and check that its program listens on that port, on all addresses'
      const isReported = ports?.some((it) => it.service === name && it.taskError)
      if (!explained.has(name) && !isReported) yield { severity: 'error', what, hint }
    }
    for (const { Target, Reason, Detail } of gatewayErrors.slice(-maxBrokenRoutes)) {
      const name = Target.replaceAll(/^https?:\/\/|:\d+$/g, '')
      if (explained.has(name) || refusing.includes(Target)) continue
      const what = `requests to ${asArgument(name, 'a target')} have failed in the last minute`
      const hint = "read its log, and check the route's port, scheme and middlewares"
      yield { ...finding(what, hint), why: quote(withCause(Reason, Detail)) }
    }
  })
}

function checkAccessLogs(examination: Examination): Finding[] {
  return checkEachNode(examination, ({ observation: { accessLog } }) => {
    if (!accessLog?.reason) return []
    const { path, isFailing, lostLines, reason } = accessLog
    const state = isFailing ? 'cannot be written' : `has lost ${countOf(lostLines, 'line')}`
    const what = `the access log ${path} ${state}`
    const hint =
      'check the space and the speed of its disk; fail2ban and CrowdSec do not see the requests that it lacks'
    return [{ ...finding(what, hint), why: quote(reason) }]
  })
}

function checkHistories(examination: Examination): Finding[] {
  return checkEachNode(examination, ({ observation: { historyError } }) => {
    if (historyError === undefined) return []
    const what = 'failed and slow requests cannot be kept, so `meshctl tap --id` does not find them'
    return [
      {
        severity: 'warning',
        what,
        why: quote(historyError),
        hint: 'check the disk of the data directory',
      },
    ]
  })
}

/** A challenge is reported until AppSec has answered without one for this long. */
const challengeMemoryMs = 3_600_000

/** Reports a ban list that is stale, a challenge, and a server of CrowdSec that has not answered its last question. */
function checkBouncers(examination: Examination): Finding[] {
  const hint =
    "check that CrowdSec runs at the middleware's address, and that `cscli bouncers list` has its key"
  return checkEachNode(examination, function* ({ observation }): Generator<Finding> {
    for (const { server, failure, list, challengedAtMs, askedAtMs } of observation.bouncers ?? []) {
      const name = `CrowdSec at ${quote(server)}`
      if (challengedAtMs !== undefined && askedAtMs - challengedAtMs < challengeMemoryMs) {
        yield {
          severity: 'warning',
          what: `${name} wants to challenge visitors, who get 403 instead`,
          hint: "the edge shows no challenge, so remove the challenge from AppSec's configuration",
        }
      }

      if (list?.failure) {
        const what = `the ban list of ${name} is stale, so ${list.isClosed ? 'its routes refuse all clients' : 'new bans are missing'}`
        const severity = list.isClosed ? 'error' : 'warning'
        yield { severity, what, hint, why: quote(list.failure) }
      } else if (failure !== null) {
        yield {
          ...finding(`${name} has failed to check the last request`, hint),
          why: quote(failure),
        }
      }
    }
  })
}

/** Reports closed routes, and an edge without a node. A route's problems quote its labels, so only its name is sent. */
export function closedEdge(view: ClusterView): Condition[] {
  const compiled = servedEdgeOf(view)
  if (compiled === null) return []
  const about = { kind: 'edge', severity: 'error' } as const
  const closed = compiled.routers.filter((it) => stateOf(it) !== 'active' && !it.isDuplicate)
  const ofRoutes = [...Map.groupBy(closed, (it) => it.service)].map(([{ id, name }, routers]) => {
    const what = `the edge does not serve a route of ${name}`
    const why = `a label of ${listOf(namesOf(routers))} is wrong, or names something that was removed or is not shared`
    return { ...about, id, subject: name, what, why, hint: '`meshctl route ls` names the cause' }
  })

  if (selectedNodes(view.catalog, compiled.settings).length > 0) return ofRoutes
  const what = 'no node serves the edge'
  const why = `none meets ${compiled.settings.Constraints?.join(' and ')}`
  return [{ ...about, id: 'nodes', subject: 'edge', what, why, hint: selectNodes }, ...ofRoutes]
}

/** Reports the stand-alone containers of routes for which no container is ready. */
export function unreadyContainers(view: ClusterView): Condition[] {
  const unready = (servedEdgeOf(view)?.routers ?? []).flatMap(({ target }) => {
    const members = target.kind === 'forward' ? target.upstream.members : []
    const isUnserved = members.every(({ container, isNamedByUrl }) => {
      const record = container && recordOfContainer(view, container)
      return record?.isReady === false && !(isNamedByUrl && record.isUnhealthy)
    })
    return isUnserved ? members.map(({ serviceName }) => serviceName) : []
  })
  return [...new Set(unready)].map((name) => ({
    kind: 'port-closed',
    id: `container/${name}`,
    subject: name,
    severity: 'error',
    what: `container ${name} is not ready, so nothing serves its route`,
    hint: 'see why in `docker ps` and `docker logs` on its node',
    holdMs: maxListenDelayMs,
  }))
}
