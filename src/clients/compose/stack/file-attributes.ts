// The owner and mode of a secret or config from a file. Compose mounts the file itself, so a private key
// stays private, and a script executable. Swarm gives every file to root, with mode 444.
import type { FileTarget } from '#model/container-spec.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { DataKind } from '#model/secrets/data-object.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import type { FileAttributes, Stack, StackService } from './stack.ts'

const swarmAttributes: FileAttributes = { UID: '0', GID: '0', Mode: 0o444 }

/** Whether only its owner or its group may read a file. */
export const isPrivate = ({ mode }: { readonly mode: number }): boolean => (mode & 0o004) === 0

/** Returns what a task gets for a file of a node. The owner of a file that all may read makes no difference. */
export const attributesOf = (
  file: Readonly<Record<'uid' | 'gid' | 'mode', number>>,
): FileAttributes =>
  isPrivate(file)
    ? { UID: String(file.uid), GID: String(file.gid), Mode: file.mode & 0o777 }
    : { ...swarmAttributes, Mode: 0o444 | (file.mode & 0o111) }

/**
 * Gives the attributes of its file to each secret and config for which the service names none. One that is
 * deployed with Swarm's attributes keeps them, because its program may be unable to read the file otherwise.
 *
 * @param current - The deployed spec, if the service exists.
 */
export function withFileAttributes(
  service: StackService,
  { data }: Stack,
  current?: ServiceSpec,
): StackService {
  const deployed = current ? referencesOf(current.TaskTemplate.ContainerSpec) : []
  const targetOf = (kind: DataKind, name: string, File: FileTarget): FileTarget => {
    const wanted = data.find((it) => it.kind === kind && it.name === name)?.attributes
    if (wanted === undefined || namesAttributes(service, kind, File)) return File

    const before = deployed.find((it) => it.kind === kind && it.file?.Name === File.Name)?.file
    const isRetained = wanted === 'foreign' || jsonEqual(before, { ...File, ...swarmAttributes })
    return isRetained ? (before ?? File) : { ...File, ...wanted }
  }

  const { TaskTemplate } = service.spec
  const { Secrets, Configs } = TaskTemplate.ContainerSpec
  const ContainerSpec = {
    ...TaskTemplate.ContainerSpec,
    ...(Secrets && {
      Secrets: Secrets.map((it) =>
        it.File ? { ...it, File: targetOf('secret', it.SecretName, it.File) } : it,
      ),
    }),
    ...(Configs && {
      Configs: Configs.map((it) =>
        it.File ? { ...it, File: targetOf('config', it.ConfigName, it.File) } : it,
      ),
    }),
  }
  return { ...service, spec: { ...service.spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } } }
}

const namesAttributes = (
  { written }: StackService,
  kind: DataKind,
  { Name }: FileTarget,
): boolean =>
  (written[`${kind}s`] ?? []).some(
    ({ source, target, uid, gid, mode }) =>
      (target || source) === Name && (uid ?? gid ?? mode) !== undefined,
  )
