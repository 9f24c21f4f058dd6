import { closestMatch } from '../../formats/did-you-mean.ts'
import { parseGoDuration } from '../../formats/units.ts'
import type { PortConfig } from '../docker.ts'
import {
  defaultIngressOptions,
  ingressOptions,
  renamedOptions,
  udpOptions,
  type IngressOptions,
} from './ingress-options.ts'

/** What the labels of a service ask of the ingress. */
export interface MeshLabels {
  /** By published port; a port without labels has the defaults and stands here not. */
  readonly ingress: ReadonlyMap<number, IngressOptions>
  /** `mesh.drain`; null: the default. */
  readonly drainMs: number | null
  /** `mesh.update.deadline`: how long a replaced task may take to run; null: the default. */
  readonly updateDeadlineMs: number | null
  /** Labels that cannot be followed; a spec that has any is refused. */
  readonly problems: readonly LabelProblem[]
}

export interface LabelProblem {
  /** `not-yet` is a documented label that has no effect, yet or beside the others. */
  readonly kind: 'not-yet' | 'unknown' | 'malformed' | 'renamed'
  readonly label: string
  /** For people: what is wrong with it, and the nearest label that would do; sought when it is read. */
  readonly text: string
}

/** Default of `mesh.update.deadline`, as `progressDeadlineSeconds` in Kubernetes. */
export const defaultUpdateDeadlineMs = 600_000

const prefix = 'mesh.'
const drainLabel = 'mesh.drain'
const deadlineLabel = 'mesh.update.deadline'
const durationLabels: readonly string[] = [drainLabel, deadlineLabel]
const ingressPattern = /^mesh\.ingress\.([1-9]\d{0,4})\.([a-z-]+)$/
/** What may be meant as a port. More digits are not, and would stand in every proposal. */
const portDigits = /(?<!\d)\d{1,5}(?!\d)/

/** Reads every label that begins with `mesh.`; others are not ours. */
export function parseMeshLabels(labels: Readonly<Record<string, string>>): MeshLabels {
  const ingress = new Map<number, IngressOptions>()
  const problems: LabelProblem[] = []
  const durations = new Map<string, number>()
  for (const [label, value] of Object.entries(labels)) {
    if (!label.startsWith(prefix)) continue
    const currentName = currentNameOf(label)
    if (currentName !== label) {
      const text = `${label} was renamed to ${currentName}; replace it (service update --label-rm ${label} --label-add ${currentName}=${value})`
      problems.push({ kind: 'renamed', label, text })
      if (Object.hasOwn(labels, currentName)) continue
    }
    const isDuration = durationLabels.includes(label)
    const read = isDuration ? readDuration(label, value) : readIngress(label, value)
    if (read.kind === 'problem') problems.push(read.problem)
    if (read.kind === 'duration') durations.set(label, read.durationMs)
    if (read.kind === 'option') {
      ingress.set(read.port, { ...(ingress.get(read.port) ?? defaultIngressOptions), ...read.set })
    }
  }
  problems.push(...idleLabels(labels, ingress))
  const drainMs = durations.get(drainLabel) ?? null
  return { ingress, drainMs, updateDeadlineMs: durations.get(deadlineLabel) ?? null, problems }
}

/**
 * Returns the first malformed label of a published port; null if there is none. The API rejects such
 * labels, but the catalog may hold one from an older version or from a snapshot.
 */
export function malformedLabelOf({ problems }: MeshLabels, port: number): LabelProblem | null {
  const ofPort = `mesh.ingress.${port}.`
  return (
    problems.find(({ kind, label }) => kind === 'malformed' && label.startsWith(ofPort)) ?? null
  )
}

/** Why a label, though well written, would do nothing for these ports; null when each does. */
export function uselessLabel(
  labels: Readonly<Record<string, string>>,
  ports: readonly PortConfig[],
): string | null {
  for (const label of Object.keys(labels)) {
    const [, digits, option = ''] = ingressPattern.exec(label) ?? []
    if (digits === undefined) continue
    const named = ports.filter((port) => port.PublishedPort === Number(digits))
    if (named.length === 0) {
      const published = ports.flatMap((port) => port.PublishedPort || [])
      const known = published.length === 0 ? 'no port' : `port ${published.join(', ')}`
      return `mesh.ingress.${digits}.… has no effect: the service publishes ${known}`
    }
    const proxied = named.filter((port) => port.PublishMode !== 'host')
    if (proxied.length === 0) {
      const hint = option === 'listen' ? '; meshd up --publish-addr sets its address' : ''
      return `${label} has no effect: port ${digits} is published in mode host and bypasses the ingress${hint}`
    }
    const protocols = proxied.map((port) => port.Protocol || 'tcp')
    const appliesToUdp = protocols.includes('udp') && udpOptions.includes(option)
    if (!protocols.includes('tcp') && !appliesToUdp) {
      return `${label} has no effect on port ${digits}/${protocols[0]}`
    }
    const neverIdle = parseGoDuration(labels[`mesh.ingress.${digits}.idle-timeout`] ?? '') === 0
    if (appliesToUdp && neverIdle && option.startsWith('max-connections')) {
      return `${label} would block port ${digits}/udp for good: with idle-timeout=0 its flows never end`
    }
  }
  return null
}

type Reading =
  | { readonly kind: 'duration'; readonly durationMs: number }
  | { readonly kind: 'option'; readonly port: number; readonly set: Partial<IngressOptions> }
  | { readonly kind: 'problem'; readonly problem: LabelProblem }

/** Returns the label with a former option name replaced. Other labels are returned unchanged. */
function currentNameOf(label: string): string {
  const [, port, option = ''] = ingressPattern.exec(label) ?? []
  const replacement = renamedOptions.get(option)
  return replacement === undefined ? label : `mesh.ingress.${port}.${replacement}`
}

function readDuration(label: string, value: string): Reading {
  const durationMs = parseGoDuration(value)
  if (durationMs !== null && durationMs >= 0) return { kind: 'duration', durationMs }
  const text = `${label}=${value}: must be a duration such as 10s or 1m30s`
  return problem('malformed', label, () => text)
}

function readIngress(label: string, value: string): Reading {
  const match = ingressPattern.exec(label)
  const port = Number(match?.[1])
  const name = match?.[2] ?? ''
  const option = renamedOptions.get(name) ?? name
  if (match === null || port > 65_535) return unknown(label)
  const known = Object.hasOwn(ingressOptions, option) ? ingressOptions[option] : undefined
  if (known === undefined) return unknown(label)
  const set = known.read(value)
  return set === null ? malformed(label, value, known.values) : { kind: 'option', port, set }
}

/** Labels of a port that are right in themselves, and do nothing with its protocol. */
function idleLabels(
  labels: Readonly<Record<string, string>>,
  ingress: ReadonlyMap<number, IngressOptions>,
): LabelProblem[] {
  const problems: LabelProblem[] = []
  for (const [label, value] of Object.entries(labels)) {
    const [, port, option = ''] = ingressPattern.exec(label) ?? []
    const only = Object.hasOwn(ingressOptions, option) ? ingressOptions[option]?.only : null
    const options = ingress.get(Number(port))
    if (!only || options === undefined || options.protocol === only) continue
    const text = `${label}=${value}: has no effect without mesh.ingress.${port}.protocol=${only}`
    problems.push({ kind: 'not-yet', label, text })
  }
  return problems
}

function unknown(label: string): Reading {
  return problem('unknown', label, () => {
    const port = portDigits.exec(label)?.[0] ?? '<published port>'
    const ofPort = Object.keys(ingressOptions).map((option) => `mesh.ingress.${port}.${option}`)
    const valid = label.startsWith('mesh.ingress.') ? ofPort : [...durationLabels, ...ofPort]
    return `${label}: unknown; did you mean ${closestMatch(label, valid)}?`
  })
}

function malformed(label: string, value: string, values: readonly string[] | string): Reading {
  if (typeof values === 'string') {
    return problem('malformed', label, () => `${label}=${value}: must be ${values}`)
  }
  const text = (): string =>
    `${label}=${value}: must be ${values.join(' or ')}; did you mean ${label}=${closestMatch(value, values)}?`
  return problem('malformed', label, text)
}

const problem = (kind: LabelProblem['kind'], label: string, tell: () => string): Reading => ({
  kind: 'problem',
  problem: {
    kind,
    label,
    get text() {
      return tell()
    },
  },
})
