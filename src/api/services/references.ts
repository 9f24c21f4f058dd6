// Validates the references of a service spec to secrets and configs.
import * as z from 'zod'
import type { Change, NewObject } from '#mesh/catalog/types.ts'
import { typedBody } from '#model/catalog-object.ts'
import type { ConfigReference, ContainerSpec, SecretReference } from '#model/container-spec.ts'
import type { ClusterView } from '#model/observed.ts'
import { dataById, dataNameKind, touchName } from '#model/secrets/data-object.ts'
import { referencesOf, targetPath } from '#model/secrets/data-reference.ts'
import { badRequest, invalid } from '../server/api-error.ts'

const maxReferences = 1000
const required = z.string().min(1, 'is required').max(256)

/**
 * Validates the file as which a secret or config is mounted. As in Swarm, an owner that is not a
 * number is accepted, and fails the task.
 */
const fileTarget = z.strictObject({
  Name: z.string().min(1, 'is required').max(4096),
  UID: z.string().max(256).exactOptional(),
  GID: z.string().max(256).exactOptional(),
  Mode: z.uint32().exactOptional(),
})

/** The schema of `ContainerSpec.Secrets`. */
export const secretReferences: z.ZodType<SecretReference[]> = z
  .array(z.strictObject({ SecretID: required, SecretName: required, File: fileTarget }))
  .max(maxReferences)

/** The schema of `ContainerSpec.Configs`. */
export const configReferences: z.ZodType<ConfigReference[]> = z
  .array(
    z
      .strictObject({
        ConfigID: required,
        ConfigName: required,
        File: fileTarget.exactOptional(),
        Runtime: z.strictObject({}).exactOptional(),
      })
      .refine(
        ({ File, Runtime }) => (File === undefined) !== (Runtime === undefined),
        'needs either File or Runtime',
      ),
  )
  .max(maxReferences)

/**
 * Checks that each reference names a stored version by both id and name, and has its own target. A
 * secret and a config may share a target, as in Swarm.
 *
 * @returns Changes to commit with the service, so that no version is deleted at the same time.
 * @throws ApiError 400 otherwise.
 */
export function checkReferences(service: NewObject, view: ClusterView): Change[] {
  const { catalog } = view
  const { ContainerSpec: spec } = typedBody('service', service).Spec.TaskTemplate
  const touches = new Map<string, Change>()
  for (const { kind, id, name } of referencesOf(spec)) {
    const version = dataById(catalog, kind, id)
    if (version?.name !== name) {
      const why = version === undefined ? `no ${kind} has the ID ${id}` : `${id} is ${version.name}`
      const names = referencesOf(spec)
        .filter((one) => one.kind === kind && dataById(catalog, kind, one.id)?.name !== one.name)
        .map((one) => one.name)
      const what = `${kind}${names.length === 1 ? '' : 's'} not found: ${names.join(', ')}`
      throw invalid(what, why, `see meshctl ${kind} ls`)
    }
    const { NameID } = version.body
    touches.set(NameID, touchName(version, catalog.get(dataNameKind, NameID)?.version))
  }
  checkTargets(spec)
  return [...touches.values()]
}

/**
 * Checks the target paths of a container's secrets and configs. It is the part of `checkReferences`
 * that needs no stored version.
 *
 * @throws ApiError 400 if a target is `/` or is used twice.
 */
export function checkTargets(spec: ContainerSpec): void {
  const namesByTarget = new Map<string, string>()
  for (const { kind, name, file } of referencesOf(spec)) {
    if (file === undefined) continue
    const path = targetPath(kind, file.Name)
    if (path === '/') throw badRequest(`${kind} ${name} cannot be mounted over /`)
    const other = namesByTarget.get(kind + path)
    if (other !== undefined) {
      throw invalid(
        `${kind} references '${other}' and '${name}' have a conflicting target: '${file.Name}'`,
      )
    }
    namesByTarget.set(kind + path, name)
  }
}
