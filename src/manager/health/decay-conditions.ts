// The conditions that arise without a deploy: an expiry, a removal elsewhere, or a change of a host.
import { selectedNodes } from '#model/cluster/edge-nodes.ts'
import { compiledEdgeOf } from '#model/cluster/edge.ts'
import type { Expiry } from '#model/diagnosis/observations.ts'
import { listOf, type Finding } from '#model/diagnosis/report.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import { hostFaults, isPresent, presenceOf } from '#model/observed.ts'
import type { ClusterView, HostFault } from '#model/observed.ts'
import { servicesOf } from '#model/service.ts'
import { readHostError } from '#model/node-errors.ts'
import { defaultHoldMs, maintenanceMs, present, textOf, undecided } from './condition.ts'
import type { AlertCondition } from './condition.ts'
import { checkExpiry } from './expiry-rules.ts'
import { nodeCertificate } from './manager-conditions.ts'
import { defectProblems, forwardingProblem } from './node-rules.ts'
import { restartRemedy } from './process-rules.ts'
import { unknownNeed, unknownNode, unknownSite } from './reference-rules.ts'

/** What these rules read. */
export interface DecayFacts {
  readonly view: ClusterView
  readonly nowMs: number
  /** When the cluster's CA expires. */
  readonly caNotAfterMs: number
  readonly expiries?: readonly Expiry[]
}

/** Lists the conditions in small groups, between which the caller may pause. */
export function* decayConditions(facts: DecayFacts): Generator<AlertCondition[]> {
  const { view, nowMs, expiries = [] } = facts
  yield expiries.flatMap((expiry) =>
    checkExpiry(expiry, nowMs).map((finding) => {
      const about = { Kind: 'certificate', Subject: expiry.subject, holdMs: defaultHoldMs } as const
      return present(expiry.key, { ...textOf(finding), ...about })
    }),
  )
  yield nodesOf(view.catalog).flatMap((node) => [
    ...workerCertificate(facts, node),
    ...host(view, node),
    ...closedPorts(view, node),
  ])
  yield references(view)
  yield edge(view)
}

const recordOf = ({ observed }: ClusterView, { id }: NodeView) =>
  isPresent(presenceOf(observed, id)) ? observed.nodes.get(id) : undefined

/** A manager reports its own, because the cause may be that there is no leader. */
function workerCertificate(facts: DecayFacts, node: NodeView): AlertCondition[] {
  if (node.role === 'manager') return []
  const certificate = recordOf(facts.view, node)?.certificate
  if (certificate === undefined) return [undecided('certificate', `node/${node.id}`)]
  return nodeCertificate({ ...facts, self: node.id, certificate }, node.name)
}

interface HostFaultText extends Omit<Finding, 'Nodes'> {
  /** Completes `Node n1`. */
  readonly title: string
  readonly holdMs: number
}

const hostFaultTexts: Readonly<Record<HostFault, HostFaultText>> = {
  'replaced-files': {
    title: 'needs a restart of meshd',
    Severity: 'warning',
    Problem: 'an update has replaced a program or a library that its processes still use',
    Remedy: restartRemedy,
    holdMs: maintenanceMs,
  },
  'rules-flushed': {
    ...defectProblems['rules-flushed'],
    title: "has lost its engine's firewall rules",
    holdMs: defaultHoldMs,
  },
  'forwarding-off': { ...forwardingProblem, title: 'forwards no packets', holdMs: defaultHoldMs },
}

function host(view: ClusterView, node: NodeView): AlertCondition[] {
  const reported = recordOf(view, node)?.hostFaults
  return hostFaults.flatMap((fault) => {
    const id = `${node.id}/${fault}`
    if (reported === undefined) return undecided('host', id)
    if (!reported.includes(fault)) return []
    const { title, Problem: Detail, ...text } = hostFaultTexts[fault]
    const Title = `Node ${node.name} ${title}`
    return present(id, { ...text, Kind: 'host', Subject: node.name, Title, Detail })
  })
}

/** A node whose ingress does not run is reported as down. */
function closedPorts(view: ClusterView, node: NodeView): AlertCondition[] {
  const id = `node/${node.id}`
  const record = recordOf(view, node)
  if (record?.ingressReady !== true) return [undecided('port-closed', id)]
  const { more: _count, ...reasons } = record.portConflicts
  const [first] = Object.values(reasons)
  if (first === undefined) return []
  const { why: Detail, hint: Remedy } = readHostError(first, 'see `meshctl ingress ls` there')
  const condition = present(id, {
    Kind: 'port-closed',
    Subject: node.name,
    // The port may be open on the node's other addresses.
    Severity: 'warning',
    Title: `Node ${node.name} cannot open port ${listOf(Object.keys(reasons))}`,
    Detail,
    Remedy,
    holdMs: defaultHoldMs,
  })
  return [condition]
}

const referenceRules = Object.entries({ node: unknownNode, need: unknownNeed, site: unknownSite })

const references = ({ catalog }: ClusterView): AlertCondition[] =>
  servicesOf(catalog).flatMap((service) =>
    referenceRules.flatMap(([name, rule]) => {
      // A global service without a node is reported as unplaced.
      const isUnplaced = rule === unknownNode && service.mode.kind === 'global'
      const problem = service.mesh.isStopped || isUnplaced ? null : rule(catalog, service)
      if (problem === null) return []
      const Title = `Service ${service.name} refers to something that does not exist`
      const about = { Kind: 'reference', Subject: service.name, Severity: 'warning' } as const
      const text = { Title, Detail: problem.Problem, Remedy: problem.Remedy }
      return present(`${service.id}/${name}`, { ...about, ...text, holdMs: defaultHoldMs })
    }),
  )

/** The problems of a route quote its labels, so only its name leaves the cluster. */
function edge({ catalog }: ClusterView): AlertCondition[] {
  const compiled = compiledEdgeOf(catalog)
  if (compiled === null) return []
  const about = { Kind: 'edge', Severity: 'error', holdMs: defaultHoldMs } as const
  const closed = compiled.routers.filter(
    ({ target, problems, isDuplicate, isInactive }) =>
      !isDuplicate &&
      !isInactive &&
      problems.length > 0 &&
      (target.kind === 'none' || (target.kind === 'respond' && target.status === 503)),
  )
  const ofRoutes = [...Map.groupBy(closed, ({ service }) => service)].map(([service, routers]) =>
    present(service.id, {
      ...about,
      Subject: service.name,
      Title: `The edge does not serve a route of ${service.name}`,
      Detail: `a label of ${listOf(routers.map(({ name }) => name))} is wrong, or names something that was removed`,
      Remedy: '`meshctl route ls` names the cause',
    }),
  )
  if (selectedNodes(catalog, compiled.settings).length > 0) return ofRoutes
  const ofNodes = present('nodes', {
    ...about,
    Subject: 'edge',
    Title: 'No node serves the edge',
    Detail: `none meets ${compiled.settings.Constraints?.join(' and ')}`,
    Remedy:
      'give a node the label with `meshctl node update`, or run `meshctl edge update --constraint`',
  })
  return [ofNodes, ...ofRoutes]
}
