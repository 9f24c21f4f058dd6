// Reads the owners and modes of the files of secrets and configs. `compose/stack/file-attributes.ts` has the rules.
import { statSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { ComposeProject } from '../../compose/project.ts'
import { attributesOf, isPrivate } from '../../compose/stack/file-attributes.ts'
import type { Stack, StackData } from '../../compose/stack/stack.ts'
import type { Session } from '../session/session.ts'
import { identifyCaller } from './project-mounts.ts'

/** Returns the stack's secrets and configs, with the attributes of those that come from a regular file. */
export async function readFileAttributes(
  session: Session,
  project: ComposeProject,
  { data }: Stack,
): Promise<readonly StackData[]> {
  if (project.isSwarmCompatible) return data
  const files = data.map(({ kind, name }) => {
    const path = Object.values(project[`${kind}s`]).find((it) => it.name === name)?.file
    const stats = path === undefined ? null : orNull(() => statSync(path))
    return stats?.isFile() ? stats : null
  })

  const needsOwner = files.some((file) => file !== null && isPrivate(file))
  const isOnNode = needsOwner && (await identifyCaller(session, project)).node !== null
  return data.map((entry, at) => {
    const file = files[at]
    if (!file) return entry
    return { ...entry, attributes: isPrivate(file) && !isOnNode ? 'foreign' : attributesOf(file) }
  })
}
