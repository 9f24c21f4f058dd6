// Rewrites a project's `./` mounts to what they have become, and words that for the plan.
import { cleanPath } from '#model/formats/posix-path.ts'
import { projectFoldersLabel } from '#model/project-data.ts'
import { shippedPathLabel } from '#model/secrets/data-object.ts'
import { projectPathLabel } from '#model/anonymous-volumes.ts'
import type { ComposeProject } from '../project.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { located, positionOf } from '../schema/shape.ts'
import type { ComposeGrant, ComposeMount } from '../schema/short-forms.ts'
import { pathBelow, type ProjectPath } from './project-mounts.ts'
import { serviceName } from './swarm-limits.ts'

/**
 * Returns the project with volumes and secrets in place of the paths that have become those.
 */
export function withProjectMounts(
  project: ComposeProject,
  paths: readonly ProjectPath[],
): ComposeProject {
  const volumes = { ...project.volumes }
  const secrets = { ...project.secrets }
  for (const each of paths) {
    const { source, relative, lines } = each
    const at = positionOf(lines[0]?.mount ?? {})
    if (source.kind === 'volume') {
      const folders = source.folders && { [projectFoldersLabel]: source.folders }
      const labels = { [projectPathLabel]: relative, ...folders }
      volumes[source.name] ??= { name: source.name, labels }
    } else if (source.kind === 'copy') {
      const content = { file: packedFileOf(each), labels: { [shippedPathLabel]: relative } }
      const entry = source.isNew ? content : { external: true }
      secrets[source.name] = located({ name: source.name, ...entry }, at)
    }
  }

  const services = Object.entries(project.services).map(
    ([key, service]) => [key, withServiceMounts(service, paths)] as const,
  )
  return { ...project, volumes, secrets, services: Object.fromEntries(services) }
}

/** The name under which the conversion of a project asks for the packed copy of a path. No real file has it. */
export const packedFileOf = ({ path }: Pick<ProjectPath, 'path'>): string => `${path}/\0`

/** Lists the data within a path that lies elsewhere in the cluster. The users of the path mount it too. */
export function nestedDataOf(outer: ProjectPath, all: readonly ProjectPath[]): ProjectPath[] {
  return all.filter(({ path, source }) => {
    if (pathBelow(outer.path, path) === null || source.kind === 'copy') return false
    return source.kind === 'volume' ? source.subpath === undefined : outer.source.kind !== 'node'
  })
}

function withServiceMounts(service: ComposeService, paths: readonly ProjectPath[]): ComposeService {
  const { volumes: written = [] } = service
  if (!written.some(({ isRelative }) => isRelative)) return service
  const targets = new Set(written.map(({ target = '' }) => cleanPath(target)))
  const volumes: ComposeMount[] = []
  const secrets: ComposeGrant[] = [...(service.secrets ?? [])]

  for (const mount of written) {
    const own = paths.find(({ path }) => mount.isRelative && path === mount.source)
    const target = cleanPath(mount.target ?? '')
    if (own?.source.kind === 'copy') {
      secrets.push(located({ source: own.source.name, target }, positionOf(mount)))
    } else volumes.push(own === undefined ? mount : mountOf(mount, own))

    for (const inner of own === undefined ? [] : nestedDataOf(own, paths)) {
      const below = cleanPath(`${target}/${pathBelow(own?.path ?? '', inner.path)}`)
      if (!targets.has(below)) volumes.push(mountOf({ ...mount, target: below }, inner))
      targets.add(below)
    }
  }
  return { ...service, volumes, secrets }
}

/** As a bind mount would, the volume hides the files that the image has at its target. */
function mountOf(mount: ComposeMount, { source }: ProjectPath): ComposeMount {
  if (source.kind !== 'volume') {
    return { ...mount, source: source.kind === 'node' ? source.path : '' }
  }
  const { bind: _options, ...rest } = mount
  const volume = { nocopy: true, ...(source.subpath && { subpath: source.subpath }) }
  return { ...rest, type: 'volume', source: source.name, volume }
}

/** Describes what each `./` mount has become, one line for each. */
export const describeMounts = (project: ComposeProject, paths: readonly ProjectPath[]): string[] =>
  paths.flatMap((each) =>
    each.lines.map(({ service, mount }) => {
      const place = `${serviceName(project, service)}:${mount.target}`
      return `mount ${each.relative} at ${place}: ${describeSource(each, mount)}`
    }),
  )

function describeSource({ source, local, path }: ProjectPath, mount: ComposeMount): string {
  if (source.kind === 'node') {
    if (source.isNew || source.path === path) return `${source.path} of the node`
    return `stays ${source.path} of the node`
  }
  if (source.kind === 'volume') {
    return `${source.subpath ? `${source.subpath} in ` : ''}volume ${source.name}`
  }

  if (!source.isNew) return 'the read-only copy of an earlier deploy, because it is missing here'
  if (local === 'missing') return 'an empty read-only folder, because it is missing here'
  return mount.read_only === true ? 'a read-only copy' : 'a copy, which becomes read-only'
}
