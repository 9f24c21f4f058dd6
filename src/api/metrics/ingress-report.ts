import * as z from 'zod'
import type { IngressPort } from '#model/observed.ts'
import type { ApiIngressPort, IngressReport } from '#model/responses/extensions.ts'
import { remedySchema } from '#wire/remedy-schema.ts'
import { ingressErrorsSchema } from '#wire/ingress-counts.ts'

/** The JSON in which a node reports its published ports to a manager. */
export const ingressReportSchema: z.ZodType<IngressReport> = z.object({
  Error: z.string().exactOptional(),
  Errors: ingressErrorsSchema.exactOptional(),
  Ports: z.array(
    z.object({
      Port: z.int(),
      Protocol: z.string(),
      Mode: z.string(),
      ClientAddress: z.string().optional(),
      ServiceID: z.string(),
      ServiceName: z.string(),
      Listening: z.array(z.string()),
      Bound: z.boolean(),
      Tasks: z.int(),
      Warnings: z.array(z.string()),
      Remedy: remedySchema,
    }),
  ),
})

/** Converts the ingress's ports to the API's form. Null means that the ingress is not running. */
export function toIngressReport(ports: readonly IngressPort[] | null): IngressReport {
  if (ports === null) return { Error: 'its ingress is not running', Ports: [] }
  return { Ports: ports.map(describePort) }
}

function describePort(ingressPort: IngressPort): ApiIngressPort {
  const { port, protocol, mode, serviceId, serviceName, tasks, addresses } = ingressPort
  const bound = addresses.filter(({ state }) => state === 'bound')
  const available = addresses.filter(({ state }) => state !== 'absent')
  return {
    Port: port,
    Protocol: protocol,
    Mode: mode,
    ClientAddress: ingressPort.clientAddress,
    ServiceID: serviceId,
    ServiceName: serviceName,
    Listening: bound.map(({ host }) => host),
    Bound: bound.length > 0 && bound.length === available.length,
    Tasks: tasks,
    Warnings: warningsOf(ingressPort),
    ...(ingressPort.errors[0]?.remedy && { Remedy: ingressPort.errors[0].remedy }),
  }
}

function warningsOf(port: IngressPort): string[] {
  const { addresses, errors, tasks, serviceId, closedTargets: closed } = port
  const warnings = errors.map(({ text }) => text)
  if (port.isSharedPort === true && errors.length === 0) {
    warnings.push('bound address by address, because another program had the port on one address')
  }
  const absent = addresses.filter(({ state }) => state === 'absent').map(({ host }) => host)
  if (absent.length > 0) warnings.push(`the node does not have the address ${absent.join(', ')}`)
  const isOpening = addresses.some(({ state }) => state === 'opening')
  if (isOpening || addresses.length + errors.length === 0) warnings.push('not listening yet')
  // An entry point of the edge has no service. `route ls` shows the tasks behind it.
  if (tasks === 0 && serviceId !== '') warnings.push('no task is ready')
  if (closed !== undefined) {
    const total = tasks + closed.tasks
    warnings.push(`target port ${closed.targetPort} is closed in ${closed.tasks} of ${total} tasks`)
  }
  return warnings
}
