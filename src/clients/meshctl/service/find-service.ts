// Finds the service that a command names.
import { namespaceLabel } from '#model/docker.ts'
import { similarServicesHint } from '#model/formats/did-you-mean.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { nullIfNotFound } from '../../api-client/client-error.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

/**
 * Returns the service with this name or id.
 *
 * @throws CommandError (not found) if there is none.
 */
export async function findService(
  { client }: Session,
  name: string,
  insertDefaults = false,
): Promise<ApiService> {
  const service = await client
    .call('GET /services/{}', name, { query: { insertDefaults: insertDefaults && 'true' } })
    .catch(nullIfNotFound)
  if (service !== null) return service
  throw await noSuchService(client, name)
}

/** The error for an unknown name. It suggests services, because a stack's prefix is easily left out. */
export async function noSuchService(
  client: Session['client'],
  name: string,
  noun = 'service',
): Promise<CommandError> {
  const services = await client.services().catch(() => [])
  const names = services.map(({ Spec }) => Spec.Name)
  const isStack = services.some(({ Spec }) => Spec.Labels?.[namespaceLabel] === name)
  return new CommandError(exitCodes.notFound, {
    what: `no such ${noun}: ${name}`,
    ...(isStack && {
      why: `${name} is a stack; \`meshctl stack\` has ps, logs, rollback, start, stop and rm`,
    }),
    hint: similarServicesHint(name, names) ?? 'list the services with `meshctl service ls`',
  })
}
