// A `mesh.` label is a setting of the service, also where a file has it under `labels`.
import type { ComposeProject } from '../project.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { entryOf, positionOf } from '../schema/shape.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'

type Labels = Record<string, string>

const isMeshLabel = ([label]: readonly [string, string]): boolean => label.startsWith('mesh.')

/** Returns the `mesh.` entries of `labels`, and reports each one that `deploy.labels` contradicts. */
export function meshLabelsOf(
  service: ComposeService,
  { isSwarmCompatible }: ComposeProject,
  diagnostics: Diagnostics,
): Labels {
  const entries = Object.entries(service.labels ?? {}).filter(isMeshLabel)
  const at = positionOf(service, 'labels')
  if (isSwarmCompatible && entries.length > 0) {
    diagnostics.warn(at, 'as with docker stack, mesh.* has an effect only under deploy.labels')
    return {}
  }

  for (const [label, value] of entries) {
    const other = entryOf(service.deploy?.labels ?? {}, label) ?? value
    if (other !== value) {
      diagnostics.error(at, `${label} has another value under deploy.labels; remove one`)
    }
  }
  return Object.fromEntries(entries)
}

/** Returns the labels of a service's containers. They lack meshd's, so that a changed setting replaces no task. */
export function containerLabelsOf(
  service: ComposeService,
  { isSwarmCompatible }: ComposeProject,
): Labels {
  const entries = Object.entries(service.labels ?? {})
  return Object.fromEntries(entries.filter((entry) => isSwarmCompatible || !isMeshLabel(entry)))
}
