import type { PortConfig } from '#model/docker.ts'
import { invalidValue } from '../session/command-error.ts'
import type { ListChange } from './flag-specs.ts'
import { splitCsv } from './value-parsers.ts'

/**
 * Parses `--publish` in Docker's short syntax (`8080:80/tcp`, also with ranges) or its long syntax
 * (`published=8080,target=80`).
 *
 * @throws CommandError (usage) if it is malformed.
 */
export function parsePublish(flag: string, text: string): readonly PortConfig[] {
  return text.includes('=') ? [parseLong(flag, text)] : parseShort(flag, text)
}

const protocols = ['tcp', 'udp', 'sctp'] as const

function parseShort(flag: string, text: string): readonly PortConfig[] {
  const match = /^(?:(\d+(?:-\d+)?):)?(\d+(?:-\d+)?)(?:\/([a-z]+))?$/i.exec(text)
  if (match === null) {
    const hint = /^[^:]+:[\d-]*:[\d-]+/.test(text)
      ? 'leave out the address: a published port listens on every node'
      : 'write it as 8080:80, 80, or published=8080,target=80'
    throw invalidValue(flag, text, hint)
  }

  const [, published, target = '', protocol = 'tcp'] = match
  const Protocol = parseProtocol(flag, text, protocol)
  const config = (TargetPort: number, PublishedPort?: number): PortConfig => ({
    Protocol,
    TargetPort,
    ...(PublishedPort !== undefined && { PublishedPort }),
    PublishMode: 'ingress',
  })

  const targets = parseRange(flag, text, target)
  if (published === undefined) return targets.map((port) => config(port))
  const publishedPorts = parseRange(flag, text, published)
  const [firstTarget] = targets
  if (firstTarget !== undefined && targets.length === 1) {
    return publishedPorts.map((port) => config(firstTarget, port))
  }
  if (publishedPorts.length !== targets.length) {
    throw invalidValue(flag, text, 'use ranges of the same length, or a single target port')
  }
  return targets.map((port, index) => config(port, publishedPorts[index]))
}

const longKeys = ['published', 'target', 'protocol', 'mode']

function parseLong(flag: string, text: string): PortConfig {
  const fields = new Map<string, string>()
  for (const part of splitCsv(flag, text)) {
    const separator = part.indexOf('=')
    const key = part.slice(0, Math.max(separator, 0)).trim().toLowerCase()
    if (!longKeys.includes(key)) {
      throw invalidValue(flag, text, `use only these fields: ${longKeys.join(', ')}`)
    }
    const value = part.slice(separator + 1)
    fields.set(key, value.trim().toLowerCase())
  }

  const published = fields.get('published') ?? '0'
  const target = fields.get('target')
  if (target === undefined) throw invalidValue(flag, text, 'add target=PORT')
  const mode = fields.get('mode') ?? 'ingress'
  if (mode !== 'ingress' && mode !== 'host') {
    throw invalidValue(flag, text, 'mode must be ingress or host')
  }

  return {
    Protocol: parseProtocol(flag, text, fields.get('protocol') ?? 'tcp'),
    TargetPort: parsePort(flag, text, target),
    // As in Docker, 0 requests any free port.
    ...(Number(published) !== 0 && { PublishedPort: parsePort(flag, text, published) }),
    PublishMode: mode,
  }
}

function parseProtocol(flag: string, text: string, name: string): (typeof protocols)[number] {
  const protocol = protocols.find((candidate) => candidate === name.toLowerCase())
  if (protocol !== undefined) return protocol
  throw invalidValue(flag, text, `use one of these protocols: ${protocols.join(', ')}`)
}

/** Parses a single port, or a range such as `8000-8002`. */
function parseRange(flag: string, text: string, digits: string): readonly number[] {
  const [first = '', last = first] = digits.split('-')
  const from = parsePort(flag, text, first)
  const to = parsePort(flag, text, last)
  if (to < from) throw invalidValue(flag, text, 'write the lower port of a range first')
  return Array.from({ length: to - from + 1 }, (_, index) => from + index)
}

function parsePort(flag: string, text: string, digits: string): number {
  const number = Number(digits)
  if (/^\d{1,5}$/.test(digits) && number >= 1 && number <= 65_535) return number
  throw invalidValue(flag, text, 'use port numbers from 1 to 65535')
}

/**
 * Applies `--publish-add` and `--publish-rm`. As in Docker, a removal ignores the published port.
 */
export function mergePorts(change: ListChange<PortConfig>): readonly PortConfig[] {
  const { before, added, removed } = change
  const removals = removed.flatMap((text) => parsePublish('--publish-rm', text))
  const removedTargets = new Set(removals.map(targetKey))
  const retained = before.filter((port) => !removedTargets.has(targetKey(port)))
  const existing = new Set(before.map(portKey))
  const after = [...retained, ...added.filter((port) => !existing.has(portKey(port)))]
  return after.toSorted((left, right) => (portKey(left) < portKey(right) ? -1 : 1))
}

const targetKey = ({ TargetPort, Protocol, PublishMode }: PortConfig): string =>
  `${TargetPort}/${Protocol || 'tcp'}/${PublishMode || 'ingress'}`

const portKey = (port: PortConfig): string => `${port.PublishedPort ?? 0}:${targetKey(port)}`
