// What a deploy notes about a service (`model/deploy-notes.ts`), and the anonymous volumes that follow from it.
import { withDeployNotes, type DeployChoice, type DeployNotes } from '#model/deploy-notes.ts'
import type { Service } from '#model/docker.ts'
import {
  anonymousPathsOf,
  mayKeepAnonymous,
  namedAnonymousMountsOf,
} from '#model/anonymous-volumes.ts'
import type { Stack, StackService } from './stack.ts'

/**
 * Returns the notes about one service of a stack.
 *
 * @param nodes - By service: the id of the node whose files it mounts.
 */
export function notesOf(
  { isSwarmCompatible }: Stack,
  { spec, written }: StackService,
  nodes?: ReadonlyMap<string, string>,
): DeployNotes {
  const { order, failure_action: onFailure } = written.deploy?.update_config ?? {}
  const choices: DeployChoice[] = []
  if (isSwarmCompatible) choices.push('swarm')
  if (order === 'start-first') choices.push(order)
  if (onFailure === 'rollback') choices.push(onFailure)
  return { choices, node: nodes?.get(spec.Name) }
}

/** Describes the kept anonymous volumes for the plan. An image's `VOLUME` is known once a node has seen it. */
export function describeAnonymous(
  stack: Stack,
  deployed: readonly Pick<Service, 'Spec' | 'KeptPaths'>[],
): string[] {
  return stack.services.flatMap((service) => {
    const Spec = withDeployNotes(service.spec, notesOf(stack, service))
    const known = deployed.find((it) => it.Spec.Name === Spec.Name)?.KeptPaths ?? []
    const added = mayKeepAnonymous(Spec) ? anonymousPathsOf(Spec.TaskTemplate) : []
    const KeptPaths = [
      ...added.filter((it) => !known.some(({ Path }) => Path === it)).map((Path) => ({ Path })),
      ...known,
    ]
    return namedAnonymousMountsOf({ Spec, KeptPaths }).map(
      ({ Source, Target }) =>
        `mount an anonymous volume at ${Spec.Name}:${Target}: volume ${Source}`,
    )
  })
}
