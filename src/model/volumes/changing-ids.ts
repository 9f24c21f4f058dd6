// Finds the names of data that would change when a service moves between a Swarm and meshd.
import { expandTemplate } from '../container-template.ts'
import type { ServiceSpec } from '../docker.ts'
import { modeView } from '../service-mode.ts'
import { classifyMounts } from './mounts.ts'

/**
 * Returns the templates that name data by the id of the service or of a node, such as `data-{{.Node.ID}}`.
 * Another cluster has other ids, so the service would start empty there. It reads the source and the
 * driver options of each mount that outlives a task, and the variables with a path inside such a mount.
 */
export function mountsWithChangingIds(spec: ServiceSpec): string[] {
  const { Mounts = [], Env = [] } = spec.TaskTemplate.ContainerSpec
  const classified = classifyMounts(spec, 1, 'a'.repeat(25))
  const templates = Mounts.filter((_, at) => classified[at]?.class !== 'disposable').flatMap(
    ({ Source = '', Target, VolumeOptions }) => [
      Source,
      ...Object.values(VolumeOptions?.DriverConfig?.Options ?? {}),
      ...Env.filter((entry) => entry.includes(`=${Target}`)),
    ],
  )

  // Swarm also gives the node's id to the first task of a replicated job, because its slot is 0.
  const isNumbered = modeView(spec.Mode).kind === 'replicated'
  const expand = (template: string, ID: string): string | null => {
    const Platform = { Architecture: 'x86_64', OS: 'linux' }
    const expanded = expandTemplate(template, {
      Service: { ID, Name: spec.Name, Labels: spec.Labels ?? {} },
      Node: { ID, Hostname: 'n'.repeat(25), Platform },
      Task: { ID: '', Name: '', Slot: isNumbered ? '1' : ID },
    })
    return expanded.kind === 'text' ? expanded.text : null
  }
  return templates.filter((it) => expand(it, 'a'.repeat(25)) !== expand(it, 'b'.repeat(25)))
}
