// Turns the ingress's bind states into what operators see in `meshctl ingress ls` and node records.

import { explainBindError } from '#model/bind-error.ts'
import type { IngressPort, IngressStatus } from '#model/observed.ts'
import { hostRemedies, type Remedy } from '#model/remedies.ts'
import type { NodeError } from '#model/node-errors.ts'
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
  { table, bindStates }: IngressState,
): Pick<IngressStatus, 'portConflicts' | 'portRemedies'> {
  const byPort = Map.groupBy(bindStates, formatPort)
  const listeners = new Map(table?.listeners.map((listener) => [formatPort(listener), listener]))
  const portConflicts: Record<string, string> = {}
  const portRemedies: Record<string, Remedy> = {}
  let bytes = 0
  for (const [at, port] of ports.entries()) {
    const states = byPort.get(port) ?? []
    const partly = states.some(({ state }) => state === 'bound')
      ? ['open on the other addresses']
      : []
    const errors = describeErrors(states, listeners.get(port))
    const texts = [...partly, ...errors.map(({ text }) => text)]
    const reason = texts.join('; ').slice(0, maxReasonLength) || 'cannot be bound'
    const remedy = errors[0]?.remedy

    bytes += Buffer.byteLength(JSON.stringify([port, reason, port, remedy]))
    if (bytes > maxConflictBytes) {
      portConflicts['more'] = `${ports.length - at} ports; meshctl ingress ls lists them`
      break
    }
    portConflicts[port] = reason
    if (remedy !== undefined) portRemedies[port] = remedy
  }
  return { portConflicts, portRemedies }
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
    errors:
      error === undefined
        ? describeErrors(bindStates, listener)
        : [{ text: error, remedy: listener.remedy }],
  }
}

/** Returns each distinct error among the addresses of one port. */
function describeErrors(bindStates: readonly BindState[], listener?: ListenerConfig): NodeError[] {
  // Unless the table has closed the port, the ingress has failed to set it up.
  const remedy = listener?.remedy ?? hostRemedies.checkPortLabels
  const invalid = bindStates.flatMap(({ state, error }) =>
    state === 'invalid' && error !== undefined ? { text: error, remedy } : [],
  )
  const failed = bindStates.filter(({ state }) => state === 'failed' || state === 'taken')
  const byCode = Map.groupBy(failed, ({ error = 'EADDRINUSE' }) => error)
  const bindErrors = [...byCode].map(([code, states]) => {
    const host = states.map((state) => state.host).join(', ')
    return explainBindError(code, { host, port: states[0]?.port ?? 0 })
  })
  return [...invalid, ...bindErrors]
}
