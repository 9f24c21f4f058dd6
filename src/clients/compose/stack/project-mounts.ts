// Decides what the `./` mounts of a project become. It decides once for each path, so that all services
// get the same data there, and a service keeps the folder or the volume that it has.
import type { ServiceSpec } from '#model/docker.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import {
  projectFilePath,
  projectFilePrefix,
  projectFoldersLabel,
  type FileAccess,
} from '#model/project-data.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import { mountAt, nameForPath } from '#model/anonymous-volumes.ts'
import type { ComposeProject } from '../project.ts'
import { positionOf } from '../schema/shape.ts'
import type { ComposeMount } from '../schema/short-forms.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'
import { serviceName } from './swarm-limits.ts'

/** What is at a path of the operator's machine. An `empty` folder has no files but `.gitkeep` and its like. */
export type LocalKind = 'missing' | 'empty' | 'folder' | 'empty-file' | 'file' | 'special'

/** What the decision needs to know of the operator's machine and of the cluster. */
export interface MountFacts {
  /** The command runs on a node, which sees the project's folder. */
  readonly isOnNode: boolean
  /** The services' mounts must stay as they are, as for a releaser. */
  readonly keepsBinds: boolean
  /** The stack's services in the cluster. */
  readonly deployed: readonly ServiceSpec[]
  /** The names of the cluster's volumes. They outlive their stack. */
  readonly volumes: ReadonlySet<string>
  readonly kindOf: (path: string) => LocalKind
  /** Whether a file is a SQLite database. */
  readonly isDatabase: (path: string) => boolean
  /** Returns the owner and the mode for an empty file. `user` is that of a service which writes to it. */
  readonly accessForFile: (path: string, user: string | undefined) => FileAccess
  /** Returns the value of `projectFoldersLabel` for an empty or missing folder. */
  readonly packEmptyFolder: (path: string, user: string | undefined) => string
}

/** What a path becomes. `isNew` if the cluster does not have it yet. */
export type MountSource =
  | { readonly kind: 'node'; readonly path: string; readonly isNew: boolean }
  | {
      readonly kind: 'volume'
      readonly name: string
      readonly subpath?: string
      /** The value of `projectFoldersLabel`. */
      readonly folders?: string | undefined
      readonly isNew: boolean
    }
  /** A secret with the files. Without `isNew`, this machine lacks them, and the last copy stays. */
  | { readonly kind: 'copy'; readonly name: string; readonly isNew: boolean }

/** One `./` mount of a service. */
export interface MountLine {
  /** The service's key in the files. */
  readonly service: string
  readonly mount: ComposeMount
}

/** A path that services mount by a relative name. */
export interface ProjectPath {
  /** The absolute path on the operator's machine. */
  readonly path: string
  /** The path from the project's folder, such as `./data` or `../shared`. */
  readonly relative: string
  readonly local: LocalKind
  readonly lines: readonly MountLine[]
  /** Whether any line is writable. */
  readonly isWritten: boolean
  readonly source: MountSource
}

type UndecidedPath = Omit<ProjectPath, 'source'>

/** Lists the `./` mounts of a project. With `--compat swarm` there are none: they are paths of every node. */
export const relativeMountsOf = ({ services, isSwarmCompatible }: ComposeProject): MountLine[] =>
  Object.entries(isSwarmCompatible ? {} : services).flatMap(([service, { volumes = [] }]) =>
    volumes.filter(({ isRelative }) => isRelative).map((mount) => ({ service, mount })),
  )

/** Returns the rest of `path` below `folder`, such as `/a/b`, or null if it is not below it. */
export const pathBelow = (folder: string, path: string): string | null =>
  path.startsWith(`${folder}/`) ? path.slice(folder.length) : null

function relativePath(directory: string, path: string): string {
  const [from = [], to = []] = [directory, path].map((it) => it.split('/').filter(Boolean))
  const differing = from.findIndex((name, at) => name !== to[at])
  const common = differing < 0 ? from.length : differing
  const up = from.slice(common).map(() => '..')
  return [...(up.length > 0 ? up : ['.']), ...to.slice(common)].join('/')
}

/** Decides about each path, folders before their content. A path that cannot work is an error in `diagnostics`. */
export function planProjectMounts(
  project: ComposeProject,
  facts: MountFacts,
  diagnostics: Diagnostics,
): ProjectPath[] {
  const byPath = Map.groupBy(relativeMountsOf(project), ({ mount }) => mount.source ?? '')
  const paths = [...byPath.keys()].sort().map((path): UndecidedPath => {
    const lines = byPath.get(path) ?? []
    const relative = relativePath(project.directory, path)
    const isWritten = lines.some(({ mount }) => mount.read_only !== true)
    return { path, relative, local: facts.kindOf(path), lines, isWritten }
  })

  const decided: ProjectPath[] = []
  for (const each of paths) {
    const source =
      findPresentSource(each, paths, project, facts) ??
      findSourceInParent(each, decided, project) ??
      chooseNewSource(each, project, facts)
    const at = positionOf(blamedMountOf(each))
    if (typeof source === 'string') {
      diagnostics.error(at, source)
      continue
    }

    const isUsed = source.kind === 'copy' || (source.kind === 'node' && source.path === each.path)
    if (hasFiles(each) && !isUsed) {
      diagnostics.warn(
        at,
        `the files in ${each.relative} are not copied: it keeps its data in the cluster`,
      )
    }
    decided.push({ ...each, source: withFolders(source, each, project, facts) })
  }
  return decided
}

/** The `user` of the first service that writes to a path and has one. */
const writingUserOf = (
  { lines }: UndecidedPath,
  { services }: ComposeProject,
): string | undefined =>
  lines
    .filter(({ mount }) => mount.read_only !== true)
    .map(({ service }) => services[service]?.user)
    .find(Boolean)

/**
 * Adds what a volume starts with. A deployed mount keeps its label, so that a deploy from another
 * machine replaces no task.
 */
function withFolders(
  source: MountSource,
  each: UndecidedPath,
  project: ComposeProject,
  { deployed, packEmptyFolder }: MountFacts,
): MountSource {
  if (source.kind !== 'volume' || source.subpath !== undefined) return source
  const mount = deployed
    .flatMap(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Mounts ?? [])
    .find(({ Source }) => Source === source.name)
  const folders =
    mount === undefined
      ? packEmptyFolder(each.path, writingUserOf(each, project))
      : mount.VolumeOptions?.Labels?.[projectFoldersLabel]
  return { ...source, folders }
}

const blamedMountOf = ({ lines }: UndecidedPath): object =>
  (lines.find(({ mount }) => mount.read_only !== true) ?? lines[0])?.mount ?? {}

const isFile = ({ local }: UndecidedPath): boolean => local === 'file' || local === 'empty-file'

/** Whether this machine has content for a path. An empty file that a service writes to has none yet. */
const hasFiles = ({ local, isWritten }: UndecidedPath): boolean =>
  local === 'folder' || local === 'file' || (local === 'empty-file' && !isWritten)

/** Returns the volume or the folder that the path already is, unless this machine has files to put in its place. */
function findPresentSource(
  each: UndecidedPath,
  all: readonly UndecidedPath[],
  project: ComposeProject,
  facts: MountFacts,
): MountSource | null {
  const isReplaceable = hasFiles(each) && !each.isWritten
  const bound = findDeployedBind(each, all, project, facts)
  if (bound !== undefined) {
    const isSame = facts.isOnNode && bound === each.path
    const stays = isSame || !isReplaceable || facts.keepsBinds
    return stays ? { kind: 'node', path: bound, isNew: false } : null
  }

  const name = nameForPath(project.name, each.relative)
  const keptFile = [...facts.volumes].find((it) => it.startsWith(projectFilePrefix(name)))
  if (keptFile !== undefined && !isReplaceable) {
    return { kind: 'node', path: keptFile, isNew: false }
  }

  const mounts = facts.deployed.flatMap((it) => it.TaskTemplate.ContainerSpec.Mounts ?? [])
  const exists = facts.volumes.has(name) || mounts.some(({ Source }) => Source === name)
  const stays = exists && !isReplaceable && !isFile(each)
  return stays ? { kind: 'volume', name, isNew: false } : null
}

/**
 * Finds the path of a node that an earlier deploy has stored for a path. That deploy may have come from
 * another folder, so only the end of the path must match. The service or the target may have been renamed.
 */
function findDeployedBind(
  each: UndecidedPath,
  all: readonly UndecidedPath[],
  project: ComposeProject,
  { deployed }: MountFacts,
): string | undefined {
  const matches = ({ path, relative }: UndecidedPath, source: string): boolean =>
    source === path ||
    (source.endsWith(relative.replace(/^(?:\.\.?(?:\/|$))+/, '/').replace(/\/$/, '')) &&
      pathBelow(project.directory, source) === null)
  const sourcesOfLines = (path: UndecidedPath): string[] =>
    path.lines
      .flatMap(({ service, mount }) => {
        const spec = deployed.find(({ Name }) => Name === serviceName(project, service))
        const found = spec && mountAt(spec.TaskTemplate, cleanPath(mount.target ?? ''))
        return found?.Type === 'bind' ? (found.Source ?? []) : []
      })
      .filter((source) => matches(path, source))

  const [own] = sourcesOfLines(each)
  if (own !== undefined || !/[^./]/.test(each.relative)) return own

  const absolute = Object.values(project.services)
    .flatMap(({ volumes = [] }) => volumes)
    .flatMap(({ isRelative, source }) => (isRelative ? [] : (source ?? [])))
  const claimed = new Set([...absolute, ...all.flatMap(sourcesOfLines)])
  return deployed
    .flatMap(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Mounts ?? [])
    .flatMap(({ Type, Source = '', ReadOnly }) => (Type === 'bind' && !ReadOnly ? Source : []))
    .find((source) => !claimed.has(source) && matches(each, source))
}

/** A path within data that a service writes is part of that data. */
function findSourceInParent(
  each: UndecidedPath,
  decided: readonly ProjectPath[],
  project: ComposeProject,
): MountSource | null {
  const parent = decided.findLast(
    ({ path, source, isWritten }) =>
      isWritten && source.kind !== 'copy' && pathBelow(path, each.path) !== null,
  )
  if (parent === undefined || parent.source.kind === 'copy') return null
  const { source } = parent
  const rest = pathBelow(parent.path, each.path) ?? ''
  if (source.kind === 'node') return { kind: 'node', path: source.path + rest, isNew: true }
  if (hasFiles(each) || isFile(each)) return null

  // A subpath needs a folder that exists, and Docker 26. So new data gets a volume of its own, which
  // the users of the parent mount too.
  if (source.isNew) return { ...source, name: nameForPath(project.name, each.relative) }
  return { ...source, subpath: `${source.subpath ?? ''}${rest}`.replace(/^\//, '') }
}

/** Returns what a path becomes that holds no data yet, or why it cannot be deployed. */
function chooseNewSource(
  each: UndecidedPath,
  project: ComposeProject,
  { isOnNode, deployed, accessForFile, isDatabase }: MountFacts,
): MountSource | string {
  const { path, relative, local, isWritten } = each
  const name = nameForPath(project.name, relative)
  const wasShipped = deployed.some(({ TaskTemplate }) =>
    referencesOf(TaskTemplate.ContainerSpec).some((it) => it.name === name),
  )
  if (local === 'missing' && wasShipped) return { kind: 'copy', name, isNew: false }
  if (isOnNode) return { kind: 'node', path, isNew: true }

  if (local === 'special') {
    return `${relative} is neither a file nor a folder that can be read, so it cannot be copied to the nodes; if it is closed to you, run chmod o+rx on it`
  }
  if (local === 'empty-file' && isWritten && !wasShipped) {
    const access = accessForFile(path, writingUserOf(each, project))
    return { kind: 'node', path: projectFilePath(name, relative, access), isNew: true }
  }
  if (local === 'file' && isWritten && !wasShipped && isDatabase(path)) {
    return `${relative} is a writable SQLite database, but the nodes cannot see it; add :ro to ship a copy with each deploy, mount an empty file to start empty, or copy the project to a node and deploy it there`
  }
  if (isFile(each) || !isWritten) return { kind: 'copy', name, isNew: true }
  if (local !== 'folder') return { kind: 'volume', name, isNew: true }
  return `${relative} has files and is writable, but the nodes cannot see it; add :ro to ship a copy with each deploy, use a named volume to start empty, or copy the project to a node and deploy it there`
}
