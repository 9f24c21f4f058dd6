// The table of all `mesh.*` labels of a service, and their validation.
import type { PortConfig } from '../docker.ts'
import { closestMatch } from '../formats/did-you-mean.ts'
import { toHostModePort } from '../task-spec.ts'
import { backupLabels } from './backup-labels.ts'
import {
  containerLabelPrefix,
  containerLabelRows,
  containerOptionsOf,
  isSameHostPort,
  type ContainerOptions,
} from './container-options.ts'
import {
  defaultIngressOptions,
  ingressOptions,
  udpOptions,
  type IngressOptions,
} from './ingress-options.ts'
import { explainMalformed, type LabelRow, type LabelValues } from './label-row.ts'
import { routeOptionLabels } from './route-options.ts'
import { scheduleLabels, scheduleOf, type Schedule } from './schedule-labels.ts'
import { isStopped, jobTimeoutLabel, readLabel, serviceLabels } from './service-labels.ts'
import { trafficLabels, trafficSettingsOf, type TrafficSettings } from './traffic-labels.ts'

/** The settings that the `mesh.*` labels of a service select. */
export interface MeshLabels {
  /** Options by published port. A port without labels has no entry and uses the defaults. */
  readonly ingress: ReadonlyMap<number, IngressOptions>
  /**
   * `mesh.drain`: how long open connections may continue before a task is stopped, or null for the
   * default.
   */
  readonly drainMs: number | null
  /**
   * `mesh.update.deadline`, the time that a new task has to start running, or null for the default.
   */
  readonly updateDeadlineMs: number | null
  /**
   * `mesh.reschedule`: how long a node must be silent before its tasks are replaced. It is
   * `Infinity` for `none`, and null for the cluster's default.
   */
  readonly rescheduleMs: number | null
  readonly container: ContainerOptions
  readonly schedule: Schedule | null
  /** `mesh.job.timeout`: how long a run of the job may take, or null for no limit. */
  readonly jobTimeoutMs: number | null
  /** `mesh.stopped`: the service keeps its spec and its ports, and has no tasks. */
  readonly isStopped: boolean
  /** `mesh.discovery=started`: DNS lists a task before its first health check passes. */
  readonly listsUnhealthyTasks: boolean
  /** `mesh.wait`: calls to its virtual IP wait through a restart. */
  readonly callersWait: boolean
  /** `mesh.prefer=local`: a node sends traffic to its own ready tasks, if it has any. */
  readonly prefersLocal: boolean
  /** The NAME of `mesh.prefer=node.labels.NAME`: a node prefers the tasks of its own site. */
  readonly siteLabel: string | null
  /** `mesh.max-requests`: how many HTTP requests each node sends at a time, or null for no limit. */
  readonly maxRequests: number | null
  readonly traffic: TrafficSettings
  /** The invalid labels. The API rejects a spec that has any. */
  readonly problems: readonly LabelProblem[]
}

/** An invalid label. */
export interface LabelProblem {
  /** What is wrong with the label. `no-effect`: the `parent` of its row is missing. */
  readonly kind: 'no-effect' | 'unknown' | 'malformed'
  readonly label: string
  /**
   * The error message. It is built on access, because finding the closest valid label is costly.
   */
  readonly text: string
}

/**
 * The definitions of all `mesh.*` labels by name, in which `PORT` stands for a published port. If a
 * misspelling is equally close to two labels, the earlier label is suggested.
 */
export const labelTable: ReadonlyMap<string, LabelRow> = new Map<string, LabelRow>([
  ...Object.entries({
    ...serviceLabels,
    ...routeOptionLabels,
    ...containerLabelRows,
    ...scheduleLabels,
    ...backupLabels,
    ...trafficLabels,
  }),
  ...[...ingressOptions].map(([option, row]) => [`mesh.ingress.PORT.${option}`, row] as const),
])

const publishLabel = `${containerLabelPrefix}publish`
/** Matches `mesh.`, and the likely mistake `meshd.` except in the labels that meshd writes itself. */
const checkedPrefix = /^(?:mesh\.|meshd\.(?!import\b|stack\.))/
const ingressPattern = /^mesh\.ingress\.([1-9]\d{0,4})\.([a-z-]+)$/
/**
 * Matches a number in a label that could be a port. A longer number is no port, and would be copied
 * into every suggestion.
 */
const portDigits = /(?<!\d)\d{1,5}(?!\d)/

/** Parses the labels that start with `mesh.`. It never throws; invalid labels become `problems`. */
export function parseMeshLabels(labels: LabelValues): MeshLabels {
  const ingress = ingressOptionsOf(labels)
  const prefer = readLabel(labels, 'mesh.prefer') ?? 'any'
  return {
    ingress,
    drainMs: readLabel(labels, 'mesh.drain'),
    updateDeadlineMs: readLabel(labels, 'mesh.update.deadline'),
    rescheduleMs: readLabel(labels, 'mesh.reschedule'),
    container: containerOptionsOf(labels),
    schedule: scheduleOf(labels),
    jobTimeoutMs: readLabel(labels, jobTimeoutLabel) || null,
    isStopped: isStopped(labels),
    listsUnhealthyTasks: readLabel(labels, 'mesh.discovery') === 'started',
    callersWait: readLabel(labels, 'mesh.wait') !== false,
    prefersLocal: prefer === 'local',
    siteLabel: typeof prefer === 'string' ? null : prefer.nodeLabel,
    maxRequests: readLabel(labels, 'mesh.max-requests'),
    traffic: trafficSettingsOf(labels),
    problems: findProblems(labels, ingress),
  }
}

/** Returns the row of a label, or undefined if the label is unknown. */
export const labelRowOf = (label: string): LabelRow | undefined =>
  label.startsWith('mesh.ingress.')
    ? ingressOptions.get(splitPortLabel(label)?.option ?? '')
    : labelTable.get(label)

/** Splits the name of a published port's label. Returns null for any other label. */
function splitPortLabel(label: string): { readonly port: number; readonly option: string } | null {
  const [, digits, option] = ingressPattern.exec(label) ?? []
  return option === undefined || Number(digits) > 65_535 ? null : { port: Number(digits), option }
}

function ingressOptionsOf(labels: LabelValues): MeshLabels['ingress'] {
  const ingress = new Map<number, IngressOptions>()
  for (const [label, value] of Object.entries(labels)) {
    const { port = 0, option = '' } = splitPortLabel(label) ?? {}
    const change = ingressOptions.get(option)?.parse(value)
    if (change) ingress.set(port, { ...(ingress.get(port) ?? defaultIngressOptions), ...change })
  }
  return ingress
}

/** Checks each label against its row. A missing parent comes last, because a typo may cause it. */
function findProblems(labels: LabelValues, ingress: MeshLabels['ingress']): LabelProblem[] {
  const invalid: LabelProblem[] = []
  const ineffective: LabelProblem[] = []
  for (const [label, value] of Object.entries(labels)) {
    if (!checkedPrefix.test(label)) continue
    const port = splitPortLabel(label)?.port ?? 0
    const row = labelRowOf(label)
    const protocolLabel = `mesh.ingress.PORT.protocol=${ingress.get(port)?.protocol}`
    const hasParent = (parent: string): boolean =>
      port ? parent === protocolLabel : parent in labels
    if (row === undefined) {
      invalid.push(problem('unknown', label, () => describeUnknown(label)))
    } else if (row.parse(value) === null) {
      invalid.push(problem('malformed', label, () => describeMalformed(row, label, value)))
    } else if (row.parent && !hasParent(row.parent)) {
      const text = `${quote(row, label, value)}: has no effect without ${row.parent.replace('PORT', `${port}`)}`
      ineffective.push({ kind: 'no-effect', label, text })
    }
  }
  return [...invalid, ...ineffective]
}

const quote = ({ isSecret }: LabelRow, label: string, value: string): string =>
  isSecret ? label : `${label}=${value}`

/** Returns the error message for an unknown label, with the closest valid label. */
export function describeUnknown(label: string): string {
  const ofService = `mesh.${splitPortLabel(label)?.option}`
  if (labelTable.has(ofService)) return `${label}: unknown; did you mean ${ofService}?`

  const port = portDigits.exec(label)?.[0] ?? '<published port>'
  const prefix = label.startsWith('mesh.ingress.') ? 'mesh.ingress.' : ''
  const valid = [...labelTable.keys()]
    .filter((name) => name.startsWith(prefix))
    .map((name) => name.replace('PORT', port))
  return `${label}: unknown; did you mean ${closestMatch(label, valid)}?`
}

function describeMalformed(row: LabelRow, label: string, value: string): string {
  const text = `${quote(row, label, value)}: ${explainMalformed(row, value)}`
  if (typeof row.values === 'string') return text
  return `${text}; did you mean ${label}=${closestMatch(value, row.values)}?`
}

const problem = (
  kind: LabelProblem['kind'],
  label: string,
  describe: () => string,
): LabelProblem => ({
  kind,
  label,
  get text() {
    return describe()
  },
})

/**
 * Returns the first malformed label of a published port; null if there is none. The API rejects such
 * labels, but the catalog may hold one from an older version or from a snapshot.
 */
export function malformedLabelOf({ problems }: MeshLabels, port: number): LabelProblem | null {
  const portPrefix = `mesh.ingress.${port}.`
  return (
    problems.find(({ kind, label }) => kind === 'malformed' && label.startsWith(portPrefix)) ?? null
  )
}

/**
 * Finds a well-formed label that would have no effect on these ports, or a harmful one.
 *
 * @returns An error message, or null if there is no such label.
 */
export function findIneffectiveLabel(
  labels: LabelValues,
  ports: readonly PortConfig[],
): string | null {
  for (const label of Object.keys(labels)) {
    const [, digits, option = ''] = ingressPattern.exec(label) ?? []
    if (digits === undefined) continue

    const matching = ports.filter((port) => port.PublishedPort === Number(digits))
    if (matching.length === 0) {
      const published = ports.flatMap((port) => port.PublishedPort || [])
      const known = published.length === 0 ? 'no port' : `port ${published.join(', ')}`
      return `mesh.ingress.${digits}.… has no effect: the service publishes ${known}`
    }

    const proxied = matching.filter((port) => port.PublishMode !== 'host')
    if (proxied.length === 0) {
      const hint =
        option === 'listen' ? `; ${publishLabel} or meshd up --publish-addr sets its address` : ''
      return `${label} has no effect: port ${digits} is published in mode host and bypasses the ingress${hint}`
    }

    const protocols = proxied.map((port) => port.Protocol || 'tcp')
    const appliesToUdp = protocols.includes('udp') && udpOptions.includes(option)
    if (!protocols.includes('tcp') && !appliesToUdp) {
      return `${label} has no effect on port ${digits}/${protocols[0]}`
    }

    const isLimit = option.startsWith('max-connections') && labels[label] !== 'none'
    const hasNoIdleTimeout = labels[`mesh.ingress.${digits}.idle-timeout`] === 'none'
    if (appliesToUdp && isLimit && hasNoIdleTimeout) {
      return `${label} would block port ${digits}/udp permanently: with idle-timeout=none its flows never end`
    }
  }

  return findIneffectiveBinding(labels, ports)
}

function findIneffectiveBinding(labels: LabelValues, ports: readonly PortConfig[]): string | null {
  const hostPorts = ports.filter(({ PublishMode }) => PublishMode === 'host').map(toHostModePort)
  const unused = containerOptionsOf(labels).bindings?.find(
    (binding) => !hostPorts.some((port) => isSameHostPort(port, binding)),
  )
  if (unused === undefined) return null
  const port = `${unused.publishedPort || ''}:${unused.targetPort}/${unused.protocol}`
  return `${publishLabel} has no effect: the service does not publish ${port} in mode host`
}
