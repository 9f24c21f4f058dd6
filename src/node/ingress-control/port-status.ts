// Turns the ingress's bind states into what operators see in `meshctl ingress ls` and node records.

import { formatProblem } from '#mesh/base/mesh-error.ts'
import { explainBindError } from '#model/bind-error.ts'
import type { IngressPort } from '#model/observed.ts'
import type { ListenerConfig, RouteTable } from '#wire/tables/route-table.ts'
import type { BindState } from '#wire/ingress-message.ts'
import { formatPort } from '#wire/ingress-series.ts'

interface IngressState {
  readonly table: RouteTable | null
  readonly bindStates: readonly BindState[]
}

/** The share of a node's record (16 KiB) that closed ports may take. */
const maxConflictBytes = 4096
/**
 * The length at which a closed port's reason is cut. It is below the limit of a text field in a
 * node's record.
 */
const maxReasonLength = 512

/** Lists the published ports of this node's route table, each with its bind states and errors. */
export function listIngressPorts({ table, bindStates }: IngressState): IngressPort[] {
  const byPort = Map.groupBy(bindStates, formatPort)
  return (table?.listeners ?? []).map((listener) =>
    describePort(listener, byPort.get(formatPort(listener)) ?? []),
  )
}

/**
 * Returns the reason and remedy for each closed port (`80`, `53/udp`), for the node's record. Ports
 * that do not fit in the record are counted under the key `more`.
 */
export function closedPortReasons(
  ports: readonly string[],
  bindStates: readonly BindState[],
): Record<string, string> {
  const byPort = Map.groupBy(bindStates, formatPort)
  const reasons: Record<string, string> = {}
  let bytes = 0
  for (const [at, port] of ports.entries()) {
    const states = byPort.get(port) ?? []
    const partly = states.some(({ state }) => state === 'bound')
      ? ['open on the other addresses']
      : []
    const errors = [...partly, ...describeErrors(states)].join('; ')
    const reason = errors.slice(0, maxReasonLength) || 'cannot be bound'
    bytes += Buffer.byteLength(JSON.stringify([port, reason]))
    if (bytes > maxConflictBytes) {
      return { ...reasons, more: `${ports.length - at} ports; meshctl ingress ls lists them` }
    }
    reasons[port] = reason
  }
  return reasons
}

function describePort(listener: ListenerConfig, bindStates: readonly BindState[]): IngressPort {
  const { port, protocol, serviceId, serviceName, options, endpoints, error, closedTargets } =
    listener
  return {
    port,
    protocol,
    mode: protocol === 'udp' ? 'udp' : options.protocol,
    ...(listener.clientAddress !== undefined && { clientAddress: listener.clientAddress }),
    serviceId,
    serviceName,
    tasks: closedTargets?.isFallback === true ? 0 : endpoints.length,
    ...(closedTargets !== undefined && { closedTargets }),
    addresses: error === undefined ? bindStates.map(({ host, state }) => ({ host, state })) : [],
    ...(bindStates.some(({ isFallback }) => isFallback) && { isSharedPort: true }),
    errors: error === undefined ? describeErrors(bindStates) : [error],
  }
}

/** Returns one line for each distinct error among the addresses of one port. */
function describeErrors(bindStates: readonly BindState[]): string[] {
  const invalid = bindStates.flatMap(({ state, error }) =>
    state === 'invalid' ? (error ?? []) : [],
  )
  const failed = bindStates.filter(({ state }) => state === 'failed' || state === 'taken')
  const byCode = Map.groupBy(failed, ({ error = 'EADDRINUSE' }) => error)
  const bindErrors = [...byCode].map(([code, states]) => {
    const host = states.map((state) => state.host).join(', ')
    return formatProblem(explainBindError(code, { host, port: states[0]?.port ?? 0 }))
  })
  return [...invalid, ...bindErrors]
}
