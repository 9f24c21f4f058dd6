// The rules for the privileges of each node's ingress process, and of its programs for volumes.
import { nodesWhere, observedNodes } from '#model/diagnosis/observations.ts'
import type {
  Examination,
  IngressPrivileges,
  NodeObservation,
  ObservedNode,
} from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf, namesOf } from '#model/formats/words.ts'
import { readNodeError } from '#model/node-errors.ts'
import { asArgument, checkEachNode, gapOf, type CheckSummary, type DoctorCheck } from './check.ts'

const privilegesOf = (examination: Examination) =>
  observedNodes(examination).flatMap(({ name, observation: { ingress } }) =>
    ingress === undefined ? [] : { ...ingress, name },
  )

/** Warns of an ingress or programs that a root daemon cannot confine, and of a readable join token. */
export const confinementCheck: DoctorCheck = {
  name: 'confinement',
  findings: (examination) =>
    [checkIngress, checkPrograms, checkToken].flatMap((rule) => checkEachNode(examination, rule)),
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
      nodesWhere(examination, ({ programs }) => programs === 'unknown'),
      'no result',
    ),
  ],
}

function checkIngress({ observation: { ingress } }: ObservedNode): Finding[] {
  if (ingress?.isMeantConfined !== true || ingress.uid !== 0) return []
  const { why, hint: remedy } = readNodeError(
    ingress.error ?? '',
    ingress.remedy,
    'read the log of meshd',
  )
  const what = 'the ingress runs as root, so a fault in it exposes the whole node'
  const hint = `${remedy}, and restart meshd; --ingress-user root accepts the risk`
  return [{ severity: 'warning', what, why: ingress.error ? why : 'no reason is known', hint }]
}

function checkPrograms({ observation: { programs, ingress } }: ObservedNode): Finding[] {
  const isRoot = ingress !== undefined && (ingress.isMeantConfined || ingress.uid === 0)
  if (programs !== null || !isRoot) return []
  const what = `${describePrograms(null)}, so moves and backups fail, or run unconfined on a processor other than x86-64 and arm64`
  const hint = 'reinstall meshd, and check that no security policy of the host restricts it'
  return [{ severity: 'warning', what, hint }]
}

const checkToken = ({ observation: { exposedTokenFile } }: ObservedNode): Finding[] =>
  exposedTokenFile === undefined ? [] : [exposedToken(exposedTokenFile)]

/** Lists the active protections, for each group of nodes that have the same. */
function summarize(examination: Examination): CheckSummary {
  const all = privilegesOf(examination)
  const programs = observedNodes(examination).map(({ name, observation }) => ({
    name,
    active: observation.programs,
  }))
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
  if (active === 'unknown') {
    return 'the protections of rsync, restic and rclone are not known, because the probe did not finish'
  }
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
  const rings = ingress.hasRestrictedRings ? ['restricted io_uring'] : []
  return `the ingress has its own user, ${[capabilities, ...named(true), ...rings].join(', ')}${missing}`
}

/** Reports a configuration file whose join token is not private. */
export const exposedToken = (path: string): Finding => ({
  severity: 'warning',
  what: `other users can read the join token in ${path}`,
  hint: `chmod 600 ${asArgument(path, 'FILE')} and restart meshd; if they may have read it, run meshctl swarm join-token --rotate`,
})
