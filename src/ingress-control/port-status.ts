import type { IngressPort } from '../api/metrics/report.ts'
import { explainBindError } from '../ingress/listener/bind-error.ts'
import { portName } from '../ingress/listener/bind-address.ts'
import type { ListenerConfig, RouteTable } from '../routing/route-table.ts'
import type { PlaceState } from '../wire/ingress-message.ts'

interface Known {
  readonly table: RouteTable | null
  readonly places: readonly PlaceState[]
}

/** The share of a node's record (16 KiB) that closed ports may take. */
const maxConflictBytes = 4096
/** Below the limit of a text in a node's record. */
const maxReasonLength = 512

/** What this node was told to publish, and where its ingress listens for it. */
export function ingressPorts({ table, places }: Known): IngressPort[] {
  const byPort = Map.groupBy(places, portName)
  return (table?.listeners ?? []).map((listener) =>
    portOf(listener, byPort.get(portName(listener)) ?? []),
  )
}

/**
 * Returns the reason and remedy for each closed port (`80`, `53/udp`), for the node's record. Ports
 * that do not fit in the record are counted under the key `more`.
 */
export function closedPortReasons(
  ports: readonly string[],
  places: readonly PlaceState[],
): Record<string, string> {
  const byPort = Map.groupBy(places, portName)
  const reasons: Record<string, string> = {}
  let bytes = 0
  for (const [at, port] of ports.entries()) {
    const errors = errorsOf(byPort.get(port) ?? []).join('; ')
    const reason = errors.slice(0, maxReasonLength) || 'cannot be bound'
    bytes += Buffer.byteLength(JSON.stringify([port, reason]))
    if (bytes > maxConflictBytes) {
      return { ...reasons, more: `${ports.length - at} ports; meshctl ingress ls lists them` }
    }
    reasons[port] = reason
  }
  return reasons
}

function portOf(listener: ListenerConfig, places: readonly PlaceState[]): IngressPort {
  const { port, protocol, serviceId, serviceName, options, endpoints, error, closedTargets } =
    listener
  return {
    port,
    protocol,
    mode: protocol === 'udp' ? 'udp' : options.protocol,
    serviceId,
    serviceName,
    tasks: closedTargets?.isFallback === true ? 0 : endpoints.length,
    ...(closedTargets !== undefined && { closedTargets }),
    places: error === undefined ? places.map(({ host, state }) => ({ host, state })) : [],
    errors: error === undefined ? errorsOf(places) : [error],
  }
}

/** One line for each distinct error among the addresses of one port. */
function errorsOf(places: readonly PlaceState[]): string[] {
  const invalid = places.flatMap(({ state, error }) => (state === 'invalid' ? (error ?? []) : []))
  const failed = places.filter(({ state }) => state === 'failed' || state === 'taken')
  const byCode = Map.groupBy(failed, ({ error = 'EADDRINUSE' }) => error)
  const bindErrors = [...byCode].map(([code, alike]) => {
    const host = alike.map((place) => place.host).join(', ')
    const { reason, remedy } = explainBindError(code, { host, port: alike[0]?.port ?? 0 })
    return `${reason} (try: ${remedy})`
  })
  return [...invalid, ...bindErrors]
}
