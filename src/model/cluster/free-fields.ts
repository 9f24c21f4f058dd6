// The fields of a service that a releaser may change: what runs inside its containers. Whoever chooses
// the image controls the process, so these fields give nothing more. Every other field is fixed, also a
// field that is added later, because mounts, networks, ports and labels can lead into another stack.
import { defaultRestartLabel } from '../default-restart.ts'
import { dependsOnLabel } from '../dependencies.ts'
import type { ServiceSpec } from '../docker.ts'
import { repositoryOf } from '../formats/image-reference.ts'
import { findNodeControl } from '../host-access.ts'
import { mapReferences, referencesOf } from '../secrets/data-reference.ts'
import { imageLabel } from '../service.ts'
import { modeView } from '../service-mode.ts'
import { specChanges } from '../spec-changes.ts'

const freeContainerFields = [
  'Env',
  'Command',
  'Args',
  'Dir',
  'Healthcheck',
  'StopSignal',
  'StopGracePeriod',
  'Init',
  'TTY',
  'OpenStdin',
] as const

/**
 * Returns the stored spec with the free fields of the wanted spec. Only this copy is ever stored, so a
 * difference that `changedFixedFields` misses has no effect. A service that controls its node has no
 * free field.
 */
export function withFreeFields(stored: ServiceSpec, wanted: ServiceSpec): ServiceSpec {
  if (findNodeControl(stored) !== null) return stored
  const { TaskTemplate: task } = stored
  const { TaskTemplate: wantedTask } = wanted

  const ContainerSpec = copyFields(task.ContainerSpec, wantedTask.ContainerSpec, [
    ...freeContainerFields,
    ...(hasSameRepository(stored, wanted) ? (['Image'] as const) : []),
  ])
  // Clients write the platforms and the label together with the image.
  const Placement = copyFields(task.Placement ?? {}, wantedTask.Placement ?? {}, ['Platforms'])
  // The order of a stop and the restart policy have no effect outside the stack.
  const Labels = copyFields(stored.Labels ?? {}, wanted.Labels ?? {}, [
    imageLabel,
    dependsOnLabel,
    defaultRestartLabel,
  ])

  const copy = {
    ...copyFields(stored, wanted, ['UpdateConfig', 'RollbackConfig']),
    Labels,
    TaskTemplate: {
      ...copyFields(task, wantedTask, ['RestartPolicy', 'ForceUpdate']),
      ContainerSpec,
      ...((task.Placement ?? Placement.Platforms) && { Placement }),
    },
  }
  return withVersionsOf(copy, wanted)
}

/**
 * Names the fixed fields in which the wanted spec differs from the stored spec, such as `Replicas` or
 * `Labels.mesh.route`. Both specs must refer to their networks in the same way, by name or by id.
 */
export function changedFixedFields(stored: ServiceSpec, wanted: ServiceSpec): string[] {
  const copy = withFreeFields(stored, wanted)
  return [
    ...(copy.Name === wanted.Name ? [] : ['Name']),
    ...(modeView(copy.Mode).kind === modeView(wanted.Mode).kind ? [] : ['Mode']),
    ...(forcedUpdatesOf(copy) === forcedUpdatesOf(wanted) ? [] : ['ForceUpdate']),
    ...specChanges(copy, wanted).map(({ field }) => field),
  ]
}

const forcedUpdatesOf = (spec: ServiceSpec): number => spec.TaskTemplate.ForceUpdate ?? 0

/** Whether two specs name versions of one image. An image id, `sha256:…`, names no repository. */
function hasSameRepository(...specs: readonly [ServiceSpec, ServiceSpec]): boolean {
  const [first, second] = specs.map((it) => repositoryOf(it.TaskTemplate.ContainerSpec.Image))
  return first === second && first !== 'sha256'
}

/** Gives each secret and config of `spec` the version that `wanted` has under the same name. */
function withVersionsOf(spec: ServiceSpec, wanted: ServiceSpec): ServiceSpec {
  const versions = referencesOf(wanted.TaskTemplate.ContainerSpec)
  return mapReferences(spec, (kind, name, id) => ({
    id: versions.find((it) => it.kind === kind && it.name === name)?.id ?? id,
  }))
}

/** Returns `target` with the values that `source` has for `keys`. A key that `source` lacks is removed. */
function copyFields<T extends object>(target: T, source: T, keys: readonly (keyof T)[]): T {
  const copy = { ...target }
  for (const key of keys) {
    if (source[key] === undefined) delete copy[key]
    else copy[key] = source[key]
  }
  return copy
}
