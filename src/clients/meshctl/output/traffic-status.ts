// Formats what the cluster does about the traffic of a service.
import type { ApiTrafficStatus } from '#model/responses/traffic.ts'
import { compareFiguresSoFar } from '#model/traffic/figures.ts'

const maxDecisions = 5

/** Returns the step of a canary, the figures of both versions, and the nodes that hold it back. */
export function canaryLines({ Canary, Versions, Missing }: ApiTrafficStatus): string[] {
  if (Canary === undefined) return []
  return [
    Canary.Message,
    ...(Versions === undefined ? [] : [compareFiguresSoFar(Versions.Canary, Versions.Stable)]),
    ...(Canary.Coverage === undefined ? [] : [Canary.Coverage]),
    ...missingLines(Missing),
  ]
}

const missingLines = (nodes: readonly string[]): string[] =>
  nodes.length === 0 ? [] : [`waiting for the figures of ${nodes.join(', ')}`]

/**
 * Formats a service's canary, sleep and latest traffic decisions, for `service ps` and
 * `service inspect --pretty`. The result may be empty.
 */
export function trafficLines(status: ApiTrafficStatus | null): string[] {
  if (status === null) return []
  const lines = [
    ...(status.Canary === undefined ? missingLines(status.Missing) : canaryLines(status)),
    ...(status.IsAsleep ? ['asleep until its next client'] : []),
    ...status.Decisions.slice(-maxDecisions).map(({ At, Text }) => `${At.slice(0, 19)}Z  ${Text}`),
  ]
  const { Changes = [], Deferred } = status
  const changes = [...Changes, ...(Deferred === undefined ? [] : [`at the promotion: ${Deferred}`])]
  return [...section('Traffic:', lines), ...section('Changes of the new version:', changes)]
}

const section = (title: string, lines: readonly string[]): string[] =>
  lines.length === 0 ? [] : [title, ...lines.map((line) => ` ${line}`)]
