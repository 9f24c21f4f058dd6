import {
  observedNodes,
  type Examination,
  type RouteExamination,
} from '#model/diagnosis/observations.ts'
import { countOf, listOf, mergeProblems, namesOf, type Finding } from '#model/diagnosis/report.ts'
import type { DoctorCheck } from './check.ts'

const maxBrokenRoutes = 10

const finding = (Problem: string, Remedy: string): Finding => ({
  Severity: 'warning',
  Nodes: [],
  Problem,
  Remedy,
})

/** Reports routes of the edge that reach no target or are in conflict, and labels that the edge does not read. */
export const routesCheck: DoctorCheck = {
  name: 'routes',
  findings: (examination) => [...checkRoutes(examination), ...checkAccessLogs(examination)],
  summary({ routes, hasQuorum, nodes, self }) {
    if (!routes) return { skipped: 'the edge is disabled' }
    const edgeNodes = namesOf(routes.selection?.nodes ?? [])
    const isOnEdge = nodes.some(({ id, name }) => id === self && edgeNodes.includes(name))
    // A worker outside the edge gets neither the labels of routes nor the dynamic file.
    if (hasQuorum === null && routes.selection !== undefined && !isOnEdge)
      return { skipped: 'needs a manager, or a node that serves the edge' }
    if (routes.count === 0) return { skipped: 'the edge has no route' }
    return `${countOf(routes.count, 'route')}${edgeNodes.length > 0 ? ` on ${listOf(edgeNodes)}` : ''}`
  },
}

function checkRoutes({ routes }: Examination): Finding[] {
  if (!routes) return []
  const { broken, conflicts, trust, failingServers, labelledContainers } = routes
  const findings = [...conflicts, ...broken]
    .slice(0, maxBrokenRoutes)
    .map((text) =>
      finding(text, 'correct the label or the file; `meshctl route ls` lists all problems'),
    )
  for (const text of trust.slice(0, maxBrokenRoutes)) {
    findings.push(finding(text, 'list the proxies exactly with `meshctl edge update --trust`'))
  }
  if (failingServers.length > 0) {
    const problem = `the health check fails for ${listOf(failingServers)}`
    findings.push(finding(problem, 'start the server, or correct it with `meshctl edge apply`'))
  }
  if (labelledContainers.length > 0) {
    const problem = `the edge does not read the route labels of ${listOf(labelledContainers)}`
    const remedy =
      'run each as a service, or name its published port in the file of `meshctl edge apply`'
    findings.push(finding(problem, remedy))
  }
  return [...selectionFindings(routes), ...versionFindings(routes), ...findings]
}

const versionError = (node: string, effect: string): Finding => ({
  ...finding(`${node}, which cannot check client certificates, so ${effect}`, 'upgrade that node'),
  Severity: 'error',
})

/** A worker is told that the edge is disabled, but a manager reads the settings itself. */
function versionFindings({ withoutClientAuth }: RouteExamination): Finding[] {
  const { managers = [], workers = [] } = withoutClientAuth ?? {}
  return [
    ...managers.map((node) => versionError(node, 'its edge may serve requests without one')),
    ...workers.map((node) => versionError(node, 'it does not serve the edge')),
  ]
}

function selectionFindings({ selection }: RouteExamination): Finding[] {
  if (selection === undefined || selection.nodes.some(({ isDown }) => !isDown)) return []
  const names = selection.nodes.map(({ name }) => name)
  const constraints = selection.constraints.join(' and ')
  const cause =
    names.length === 0
      ? `none meets ${constraints}`
      : `only ${listOf(names)} can, by ${constraints}`
  const remedy = `${names.length === 0 ? '' : 'bring such a node back, '}give a node the label with \`meshctl node update\`, or run \`meshctl edge update --constraint\``
  return [{ ...finding(`no running node serves the edge: ${cause}`, remedy), Severity: 'error' }]
}

function checkAccessLogs(examination: Examination): Finding[] {
  return mergeProblems(
    observedNodes(examination).flatMap(({ name, observation: { accessLog } }) => {
      if (!accessLog?.reason) return []
      const { path, isFailing, lostLines, reason } = accessLog
      const state = isFailing ? 'cannot be written' : `has lost ${countOf(lostLines, 'line')}`
      return {
        node: name,
        Severity: 'warning',
        Problem: `the access log ${path} ${state}: ${reason}`,
        Remedy:
          'check the space and the speed of its disk; fail2ban and CrowdSec do not see the requests that it lacks',
      }
    }),
  )
}
