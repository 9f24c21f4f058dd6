// The rules for the privileges of each node's ingress process, and of its programs for volumes.
import type { Problem } from '#mesh/base/mesh-error.ts'
import { nodesWhere, observedNodes } from '#model/diagnosis/observations.ts'
import type {
  Examination,
  IngressPrivileges,
  NodeObservation,
} from '#model/diagnosis/observations.ts'
import { listOf, mergeProblems, namesOf, type Finding } from '#model/diagnosis/report.ts'
import { readHostError } from '#model/node-errors.ts'
import { gapOf, type CheckSummary, type DoctorCheck } from './check.ts'

const privilegesOf = (examination: Examination) =>
  observedNodes(examination).flatMap(({ name, observation: { ingress } }) =>
    ingress === undefined ? [] : { ...ingress, name },
  )

/** Warns of an ingress or programs that a root daemon cannot confine, and of a readable join token. */
export const confinementCheck: DoctorCheck = {
  name: 'confinement',
  findings: (examination) => [
    ...checkConfinement(examination),
    ...checkPrograms(examination),
    ...checkTokens(examination),
  ],
  summary: summarize,
  needsNodes: true,
  gaps: (examination) => [
    ...gapOf(
      'the ingress of',
      nodesWhere(examination, ({ ingress }) => ingress === undefined),
      'it is not running',
    ),
    ...gapOf(
      'the programs of',
      nodesWhere(examination, ({ programs = 'unknown' }) => programs === 'unknown'),
      'no result',
    ),
  ],
}

function checkConfinement(examination: Examination): Finding[] {
  const failed = privilegesOf(examination).filter((it) => it.isMeantConfined && it.uid === 0)
  return mergeProblems(
    failed.map(({ name, error }) => {
      const { why: reason, hint: remedy } = readHostError(
        error ?? 'no reason is known',
        'read the log of meshd',
      )
      return {
        node: name,
        Severity: 'warning',
        Problem: `the ingress runs as root, so a fault in it exposes the whole node: ${reason}`,
        Remedy: `${remedy}, and restart meshd; --ingress-user root accepts the risk`,
      }
    }),
  )
}

function checkPrograms(examination: Examination): Finding[] {
  return mergeProblems(
    observedNodes(examination).flatMap(({ name, observation: { programs, ingress } }) => {
      const isRoot = ingress !== undefined && (ingress.isMeantConfined || ingress.uid === 0)
      if (programs !== null || !isRoot) return []
      return {
        node: name,
        Severity: 'warning',
        Problem: `${describePrograms(null)}, so moves and backups fail, or run unconfined on a processor other than x86-64 and arm64`,
        Remedy: 'reinstall meshd, and check that no security policy of the host restricts it',
      }
    }),
  )
}

function checkTokens(examination: Examination): Finding[] {
  return mergeProblems(
    observedNodes(examination).flatMap(({ name, observation: { exposedTokenFile } }) => {
      if (exposedTokenFile === undefined) return []
      const { what: Problem, hint: Remedy = '' } = exposedTokenProblem(exposedTokenFile)
      return { node: name, Severity: 'warning', Problem, Remedy }
    }),
  )
}

/** Lists the active protections, for each group of nodes that have the same. */
function summarize(examination: Examination): CheckSummary {
  const all = privilegesOf(examination)
  const programs = observedNodes(examination).flatMap(({ name, observation }) =>
    observation.programs === undefined ? [] : { name, active: observation.programs },
  )
  const text = [
    describeGroups(all, describe) || 'no ingress was observed',
    describeGroups(programs, ({ active }) => describePrograms(active)),
  ]
    .filter(Boolean)
    .join('; ')
  return all.some(({ isMeantConfined }) => isMeantConfined) ? text : { skipped: text }
}

function describeGroups<Member extends { readonly name: string }>(
  all: readonly Member[],
  textOf: (member: Member) => string,
): string {
  const groups = [...Map.groupBy(all, textOf)].map(([text, nodes]) =>
    nodes.length === all.length ? text : `${listOf(namesOf(nodes))}: ${text}`,
  )
  return groups.join('; ')
}

function describePrograms(active: NodeObservation['programs']): string {
  if (active === 'unknown')
    return 'the protections of rsync, restic and rclone are not known, because the probe did not finish'
  if (!active) return 'rsync, restic and rclone cannot be confined'
  const protections = Object.entries({
    no_new_privs: true,
    seccomp: active.hasFilter,
    Landlock: active.hasLandlock,
    'read-only mounts': active.hasMounts,
  })
  const named = (isActive: boolean): string[] =>
    protections.flatMap(([name, state]) => (state === isActive ? name : []))
  const missing = named(false).length > 0 ? ` (no ${named(false).join(', no ')})` : ''
  return `rsync, restic and rclone have ${named(true).join(', ')}${missing}`
}

function describe(ingress: IngressPrivileges): string {
  if (!ingress.isMeantConfined) {
    return ingress.uid === 0
      ? 'the ingress is root, as --ingress-user allows'
      : "the ingress has the daemon's user, which is not root"
  }
  if (ingress.uid === 0) return 'the ingress is root'
  const protections: [name: string, isActive: boolean][] = [
    ['no_new_privs', ingress.hasNoNewPrivs],
    ['seccomp', ingress.hasFilter],
    ['Landlock', ingress.hasLandlock],
  ]
  const named = (isActive: boolean): string[] =>
    protections.flatMap(([name, state]) => (state === isActive ? name : []))
  const capabilities = `${ingress.capabilityCount} ${ingress.capabilityCount === 1 ? 'capability' : 'capabilities'}`
  const missing =
    named(false).length > 0 ? ` (the kernel has no ${named(false).join(', no ')})` : ''
  const rings = ingress.hasRestrictedRings === true ? ['restricted io_uring'] : []
  return `the ingress has its own user, ${[capabilities, ...named(true), ...rings].join(', ')}${missing}`
}

/** Returns the problem of a configuration file whose join token is not private, with its remedy. */
export const exposedTokenProblem = (path: string): Problem => ({
  what: `other users can read the join token in ${path}`,
  hint: `chmod 600 ${path} and restart meshd; if they may have read it, run meshctl swarm join-token --rotate`,
})
