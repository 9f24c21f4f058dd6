// Lets the name of a stack stand for its services.
import { namespaceLabel } from '#model/docker.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

/** Which services of a stack a command applies to. */
interface StackSelection {
  readonly appliesTo: (service: ApiService) => boolean
  /** What the error calls such a service, such as `service with mesh.sleep`. */
  readonly noun: string
}

/**
 * Replaces each name of a stack with the names of its selected services. The name of a service comes
 * first, as in the API, and an unknown name stays for the command to report.
 *
 * @throws CommandError (conflict) if the command applies to no service of a stack.
 */
export async function expandStacks(
  { client }: Session,
  names: readonly string[],
  { appliesTo, noun }: StackSelection,
): Promise<string[]> {
  const services = await client.services()
  const expanded = names.flatMap((name) => {
    const members = services.filter(({ Spec }) => Spec.Labels?.[namespaceLabel] === name)
    if (members.length === 0 || services.some(({ Spec }) => Spec.Name === name)) return [name]

    const selected = members.filter(appliesTo).map(({ Spec }) => Spec.Name)
    if (selected.length > 0) return selected.sort()
    const hint = `see \`meshctl stack services ${name}\``
    throw new CommandError(exitCodes.conflict, { what: `stack ${name} has no ${noun}`, hint })
  })
  return [...new Set(expanded)]
}
