// Writes the port of a route that names none into the service's labels, so that every node agrees on it.
import { ClientError } from '../../api-client/client-error.ts'
import { positionOf } from '../../compose/schema/shape.ts'
import { lowestPortOf, missingPortsOf } from '../../compose/stack/route-labels.ts'
import type { Stack, StackService } from '../../compose/stack/stack.ts'
import type { Diagnostics } from '../../compose/syntax/diagnostics.ts'
import { registryLogin } from '../rollout/registry-login.ts'
import type { Session } from '../session/session.ts'

/**
 * Adds Traefik's missing `server.port` labels to the stack's services, with the lowest exposed
 * port. A dry run pulls no image.
 */
export async function withExposedPorts(
  session: Session,
  stack: Stack,
  isDryRun: boolean,
  diagnostics: Diagnostics,
): Promise<Stack> {
  const complete = async (service: StackService): Promise<StackService> => {
    const { spec, written } = service
    const missing = missingPortsOf(written, spec)
    if (missing[0] === undefined) return service

    const at = positionOf(written, 'labels')
    const exposed = await exposedPortsOf(session, spec.TaskTemplate.ContainerSpec.Image, isDryRun)
    if (typeof exposed === 'string') {
      diagnostics.error(at, `cannot read the image's ports: ${exposed}; set ${missing[0].label}`)
      return service
    }
    if (exposed === null) {
      diagnostics.warn(at, 'the plan lacks the port of the routes: a dry run pulls no image')
      return service
    }

    const Labels = { ...spec.Labels }
    for (const { label, transport, isRouted } of missing) {
      const port = lowestPortOf(written, exposed, transport)
      if (port !== undefined) Labels[label] = String(port)
      else if (isRouted) {
        diagnostics.error(at, `the image exposes no ${transport.toUpperCase()} port; set ${label}`)
      }
    }
    return { ...service, spec: { ...spec, Labels } }
  }

  if (stack.isSwarmCompatible) return stack
  const services: StackService[] = []
  for (const service of stack.services) services.push(await complete(service))
  return { ...stack, services }
}

/**
 * Returns the ports that an image exposes, such as `80/tcp`, and has the manager pull it if needed.
 * Returns null if a dry run would have to pull the image, and the reason if the manager cannot read
 * it.
 */
async function exposedPortsOf(
  { client, io }: Session,
  image: string,
  isDryRun: boolean,
): Promise<readonly string[] | string | null> {
  try {
    const { Ports } = await client.call('POST /mesh/images/{*}/ports', image, {})
    if (Ports !== null || isDryRun) return Ports
    io.err(`pulling ${image.split('@')[0]} on the manager, to read its exposed ports\n`)
    const options = { query: { pull: true }, registryAuth: registryLogin(image, io) ?? null }
    return (await client.call('POST /mesh/images/{*}/ports', image, options)).Ports ?? []
  } catch (error) {
    if (!(error instanceof ClientError) || error.fault.kind !== 'refused') throw error
    return error.fault.what
  }
}
