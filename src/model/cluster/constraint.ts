// Placement constraints, such as `node.labels.zone==a`.
import { isInSubnet } from '#mesh/base/ip-address.ts'
import type { NodeAttributes } from '../node.ts'

/**
 * A constraint in Swarm's grammar, `key==value` or `key!=value`. Only label names are
 * case-sensitive.
 */
export interface Constraint {
  readonly key: string
  readonly isNegated: boolean
  readonly value: string
}

const keyPattern = /^[a-z_][a-z0-9\-_.]+$/i
const valuePattern = /^[a-z0-9:\-_\s.*()?+[\]\\^$|/]+$/i
const nodeLabel = 'node.labels.'
const engineLabel = 'engine.labels.'

/** The keys that name no label, each with the function that reads a node's value. */
const attributeReaders = new Map<string, (node: NodeAttributes) => string>([
  ['node.id', ({ id }) => id],
  ['node.ip', ({ address }) => address],
  ['node.hostname', ({ hostname }) => hostname],
  ['node.role', ({ role }) => role],
  ['node.platform.os', ({ platform }) => platform.os],
  ['node.platform.arch', ({ platform }) => normalizeArchitecture(platform.architecture)],
])

/** Whether a constraint's key names an attribute or a label. No node satisfies any other key. */
export function isKnownKey(key: string): boolean {
  const lower = key.toLowerCase()
  return attributeReaders.has(lower) || lower.startsWith(nodeLabel) || lower.startsWith(engineLabel)
}

/** Parses a placement constraint, or returns null if the text is malformed. */
export function parseConstraint(text: string): Constraint | null {
  const match = /^(.+?)(==|!=)(.+)$/s.exec(text)
  const key = match?.[1]?.trim() ?? ''
  const value = match?.[3]?.trim() ?? ''
  if (!keyPattern.test(key) || !valuePattern.test(value)) return null
  return { key, isNegated: match?.[2] === '!=', value }
}

/**
 * Returns an error message if the text is malformed, or else null. An unknown key is not an error.
 */
export function validateConstraint(text: string): string | null {
  if (parseConstraint(text) !== null) return null
  return `constraint ${JSON.stringify(text)} must be key==value or key!=value, such as node.labels.zone==a`
}

/**
 * Evaluates a constraint. For a missing label, `==` fails and `!=` holds. An unknown key always
 * fails.
 */
export function satisfies(node: NodeAttributes, { key, isNegated, value }: Constraint): boolean {
  if (equalsIgnoreCase(key, 'node.ip')) return isInSubnet(node.address, value) !== isNegated
  const actual = valueOf(node, key)
  if (actual === undefined) return false
  const wanted = equalsIgnoreCase(key, 'node.platform.arch') ? normalizeArchitecture(value) : value
  return (actual !== null && equalsIgnoreCase(actual, wanted)) !== isNegated
}

/** Returns the first constraint that a node fails. A malformed constraint is never satisfied. */
export const findUnsatisfied = (
  node: NodeAttributes,
  texts: readonly string[],
): string | undefined =>
  texts.find((text) => {
    const constraint = parseConstraint(text)
    return constraint === null || !satisfies(node, constraint)
  })

/** Maps the kernel's names to Go's: `x86_64` to `amd64`, and `aarch64` to `arm64`. */
export function normalizeArchitecture(name: string): string {
  const lower = name.toLowerCase()
  if (lower === 'x86_64') return 'amd64'
  return lower === 'aarch64' ? 'arm64' : lower
}

/**
 * Returns the node's value for the key of a constraint: null for a label that the node lacks, and
 * undefined for an unknown key.
 */
function valueOf(node: NodeAttributes, key: string): string | null | undefined {
  const read = attributeReaders.get(key.toLowerCase())
  return read === undefined ? labelOf(node, key) : read(node)
}

/**
 * Returns the value of the node label or engine label that a constraint's key names: null if the
 * node lacks the label, and undefined if `key` does not name a label.
 */
export function labelOf(node: NodeAttributes, key: string): string | null | undefined {
  const lower = key.toLowerCase()
  if (lower.startsWith(nodeLabel)) return labelValue(node.labels, key.slice(nodeLabel.length))
  if (lower.startsWith(engineLabel)) {
    return labelValue(node.engineLabels, key.slice(engineLabel.length))
  }
  return undefined
}

const labelValue = (labels: Readonly<Record<string, string>>, name: string): string | null =>
  Object.hasOwn(labels, name) ? (labels[name] ?? null) : null

const equalsIgnoreCase = (left: string, right: string): boolean =>
  left.toLowerCase() === right.toLowerCase()
