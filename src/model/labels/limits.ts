// The timeouts and limits of the edge and of HTTP ports. `limitRows` has their names, values and defaults.
import {
  defaultIngressOptions,
  ingressOptions,
  limitRows,
  type IngressOptions,
} from './ingress-options.ts'
import { closestMatch } from '../formats/did-you-mean.ts'
import { explainMalformed, type LabelValues } from './label-row.ts'
import { serviceLabels } from './service-labels.ts'

/** The edge's timeouts and limits: values such as `10m`, by the names of `limitRows`. */
export type EdgeLimits = Readonly<Record<string, string>>

/** In a change of the edge's settings through the API, this value removes a limit. */
export const defaultLimit = 'default'

/**
 * The default options of the edge and of HTTP ports. No limit is stricter than Traefik's, except
 * that Traefik lets a download pause for ever.
 */
const defaultOptions: IngressOptions = {
  ...defaultIngressOptions,
  connectTimeoutMs: 30_000,
  failoverTimeoutMs: defaultIngressOptions.connectTimeoutMs,
  headTimeoutMs: 60_000,
  maxHeadBytes: 1024 * 1024,
  bodyTimeoutMs: 3_600_000,
  keepAliveTimeoutMs: 660_000,
}

/** @returns What is wrong with a limit, or null. */
export function findLimitError(name: string, value: string): string | null {
  const row = limitRows.get(name)
  if (row === undefined) {
    const label = `mesh.${name}`
    if (label in serviceLabels) {
      return `the edge has no limit ${name}; set the label ${label} on a service`
    }

    const closest = closestMatch(name.slice(0, 64), [...limitRows.keys()])
    return `the edge has no limit ${name}; did you mean ${closest}?`
  }
  if (value === defaultLimit || row.parse(value) !== null) return null
  return `${name} ${explainMalformed(row, value)}`
}

/** Returns the options of the edge's listeners and upstreams, or of an HTTP port. An invalid value has no effect. */
export function limitedOptions(limits: EdgeLimits = {}): IngressOptions {
  const changes = Object.entries(limits).map(([name, value]) =>
    ingressOptions.get(name)?.parse(value),
  )
  return changes.reduce<IngressOptions>(
    (options, change) => changeOptions(options, change ?? {}),
    defaultOptions,
  )
}

/** Returns the options of a published HTTP port: its labels, and for the rest the defaults of the edge. */
export function httpPortOptions(labels: LabelValues, port: number): IngressOptions {
  const given = [...ingressOptions.keys()].flatMap((name) => {
    const value = labels[`mesh.ingress.${port}.${name}`]
    return value === undefined ? [] : [[name, value] as const]
  })
  return limitedOptions(Object.fromEntries(given))
}

/**
 * Merges a change into a port's options. A connect timeout that the operator has chosen holds for
 * every dial, so it removes the failover timeout.
 */
export function changeOptions(
  options: IngressOptions,
  change: Partial<IngressOptions>,
): IngressOptions {
  const { failoverTimeoutMs: _, ...withoutFailover } = options
  return { ...(change.connectTimeoutMs === undefined ? options : withoutFailover), ...change }
}
