// What a deploy reads and writes before its release: services, networks, secrets and configs.
import type { ApiService } from '#model/responses/objects.ts'
import { namespaceLabel } from '#model/docker.ts'
import { nullIfNotFound, refusalOf } from '../../api-client/client-error.ts'
import type { DeployedData, StackPlan } from '../../compose/stack/plan.ts'
import type { Stack, StackData } from '../../compose/stack/stack.ts'
import type { Session } from '../session/session.ts'

/** Reads the services that a plan needs. All services are a large response, which only the check of ports needs. */
export async function readServices({ client }: Session, stack: Stack): Promise<ApiService[]> {
  const specs = stack.services.map(({ spec }) => spec)
  if (specs.some(({ EndpointSpec }) => EndpointSpec?.Ports?.length)) return client.services()

  // A service outside the stack may have the name of one of the stack's services.
  const lists = await Promise.all([
    client.services({ label: [`${namespaceLabel}=${stack.name}`] }),
    client.services({ name: [`${stack.name}_`] }),
  ])
  return [...new Map(lists.flat().map((service) => [service.ID, service])).values()]
}

/** Creates the networks of a plan. */
export async function createNetworks({ client, io }: Session, plan: StackPlan): Promise<void> {
  for (const { spec } of plan.networks) {
    if (spec === null) continue
    try {
      const { Warning } = await client.createNetwork({ ...spec, Driver: 'overlay' })
      if (Warning) io.err(`warning: ${spec.Name}: ${Warning}\n`)
    } catch (error) {
      // An overlapping deploy may have created the network since the plan was made.
      if (refusalOf(error)?.status !== 409) throw error
      const existing = await client.call('GET /networks/{}', spec.Name).catch(nullIfNotFound)
      if (existing?.Scope !== 'swarm' || existing.Internal !== Boolean(spec.Internal)) throw error
    }
  }
}

/** Stores the secrets and configs. A new version reaches the services outside the stack once the release has succeeded. */
export async function putData(
  { client, io }: Session,
  stack: Stack,
  { isDryRun }: { readonly isDryRun: boolean },
): Promise<DeployedData[]> {
  const DeployedServices = stack.services.map(({ spec }) => spec.Name)
  const put = async ({ kind, name, spec }: StackData): Promise<DeployedData[]> => {
    if (spec === null) {
      const found = await client.call(`GET /${kind}s/{}`, name).catch(nullIfNotFound)
      // A name can also be the prefix of another object's id.
      if (found?.Spec.Name.toLowerCase() !== name.toLowerCase()) return []
      return [{ kind, name, storedName: found.Spec.Name, id: found.ID, outcome: 'unchanged' }]
    }

    const result = await client.call(`POST /mesh/${kind}s/put`, {
      body: { Spec: spec, DryRun: isDryRun, DeployedServices },
    })
    const former =
      isDryRun && result.Outcome === 'rotated' ? await client.call(`GET /${kind}s/{}`, name) : null
    const isForeign = former !== null && former.Spec.Labels?.[namespaceLabel] !== stack.name

    const isAnnounced = isDryRun && !isForeign && result.Outcome !== 'unchanged'
    if (isAnnounced) {
      for (const service of result.Services) {
        io.err(`warning: ${service} also uses the ${kind} ${name}, and gets its new version\n`)
      }
    }
    if (!isDryRun) {
      for (const warning of result.Warnings ?? []) io.err(`warning: ${warning}\n`)
    }
    const version = { storedName: result.Name, id: result.ID, outcome: result.Outcome }
    return [{ kind, name, ...version, isForeign, needsUpload: result.NeedsUpload === true }]
  }

  const results: DeployedData[] = []
  for (const entry of stack.data) results.push(...(await put(entry)))
  return results
}
