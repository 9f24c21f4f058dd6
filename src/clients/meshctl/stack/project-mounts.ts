// The `./` mounts of a deploy: finds out where the command runs, and packs what the nodes cannot see.
// `compose/stack/project-mounts.ts` has the rules.
import { mkdirSync } from 'node:fs'
import { relative } from 'node:path'
import { Readable } from 'node:stream'
import { zstdCompressSync } from 'node:zlib'
import { projectNodeOf, type ProjectFolders } from '#model/deploy-notes.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { maxDataBytes } from '#model/secrets/data-object.ts'
import { formatStoredCopy } from '#model/secrets/stored-copy.ts'
import { folderIdentityOf } from '#platform/runtime/folder-identity.ts'
import { encryptCopy } from '#wire/shipped-files.ts'
import type { ComposeProject } from '../../compose/project.ts'
import { positionOf } from '../../compose/schema/shape.ts'
import {
  describeMounts,
  nestedDataOf,
  packedFileOf,
  withProjectMounts,
} from '../../compose/stack/apply-mounts.ts'
import type { DeployedData } from '../../compose/stack/plan.ts'
import {
  planProjectMounts,
  relativeMountsOf,
  type ProjectPath,
} from '../../compose/stack/project-mounts.ts'
import type { ConversionContext } from '../../compose/stack/service-spec.ts'
import { serviceName } from '../../compose/stack/swarm-limits.ts'
import type { NamedRisk } from '../access/risk-texts.ts'
import { escapeLine } from '../output/control-characters.ts'
import type { Session } from '../session/session.ts'
import { accessForFile, isDatabase, localKindOf, packEmptyFolder } from './local-paths.ts'
import { packPath } from './shipped-files.ts'

/** What a deploy has yet to show and to do for the `./` mounts of its project. */
export interface ProjectMounts {
  /** The lines of the plan. */
  readonly lines: readonly string[]
  readonly risks: readonly NamedRisk[]
  /** By service: the id of the node whose files it mounts. */
  readonly nodes: ReadonlyMap<string, string>
  /** By service: the folders of that node to which it writes. */
  readonly folders: ReadonlyMap<string, ProjectFolders>
  /** The folders to create on this machine, which is a node. */
  readonly missingFolders: readonly string[]
  /** The copies that are too large for their secret, by its name. */
  readonly blobs: ReadonlyMap<string, { readonly digest: string; readonly content: Buffer }>
}

/** Rewrites the `./` mounts of a project. It changes nothing, and its errors are in the diagnostics. */
export async function resolveProjectMounts(
  session: Session,
  context: ConversionContext,
): Promise<{ readonly context: ConversionContext; readonly mounts: ProjectMounts }> {
  const { project, diagnostics } = context
  if (relativeMountsOf(project).length === 0) {
    const maps = { nodes: new Map(), folders: new Map(), blobs: new Map() }
    return { context, mounts: { lines: [], risks: [], missingFolders: [], ...maps } }
  }

  const { node, ...cluster } = await readCluster(session, project)
  const facts = {
    ...cluster,
    isOnNode: node !== null,
    kindOf: localKindOf,
    isDatabase,
    accessForFile,
    packEmptyFolder,
  }
  const paths = planProjectMounts(project, facts, diagnostics)

  const packed = new Map<string, Uint8Array>()
  const blobs = new Map<string, { digest: string; content: Buffer }>()
  const outside = new Set<string>()
  for (const each of paths) {
    if (each.source.kind !== 'copy' || !each.source.isNew) continue
    const skipped = nestedDataOf(each, paths).map(({ path }) => path)
    const copy = packPath(each.path, { project: project.directory, skipped })
    if (typeof copy === 'string') {
      const at = positionOf(each.lines[0]?.mount ?? {})
      diagnostics.error(at, escapeLine(`cannot copy ${each.relative} to the nodes: ${copy}`))
      continue
    }
    for (const path of copy.outside) outside.add(relative(project.directory, path))

    const large = copy.bytes.length > maxDataBytes.secret ? await encryptCopy(copy.bytes) : null
    packed.set(packedFileOf(each), large ? Buffer.from(formatStoredCopy(large.copy)) : copy.bytes)
    if (large) blobs.set(each.source.name, { digest: large.copy.Digest, content: large.blob })
  }

  const isMissing = ({ path, local, source }: ProjectPath): boolean =>
    node !== null && local === 'missing' && isNewPathOfNode({ path, source })
  return {
    context: {
      project: diagnostics.hasErrors ? project : withProjectMounts(project, paths),
      diagnostics,
      readFile: (path) => packed.get(path) ?? context.readFile(path),
    },
    mounts: {
      lines: describeMounts(project, paths).map(escapeLine),
      risks: [...outside].map((path) => outsideRisk(project, path)),
      nodes: nodesOfServices(project, paths, { node, deployed: cluster.deployed }),
      folders: foldersOfServices(project, paths),
      missingFolders: paths.filter(isMissing).map(({ path }) => path),
      blobs,
    },
  }
}

const isNewPathOfNode = ({ path, source }: Pick<ProjectPath, 'path' | 'source'>): boolean =>
  source.kind === 'node' && source.isNew && source.path === path

/** Creates the missing folders, as Compose does. */
export function createMissingFolders({ missingFolders }: ProjectMounts): void {
  for (const path of missingFolders) mkdirSync(path, { recursive: true })
}

/** Uploads the large copies that the managers lack. */
export async function uploadCopies(
  { client }: Session,
  { blobs }: ProjectMounts,
  data: readonly DeployedData[],
): Promise<void> {
  for (const { name, needsUpload } of data) {
    const blob = needsUpload === true ? blobs.get(name) : undefined
    if (blob) await client.uploadBlob(blob.digest, Readable.from(zstdCompressSync(blob.content)))
  }
}

/** Finds the id of the node on which the project's folder lies, or null, and whether the caller is a releaser. */
export async function identifyCaller(
  { client }: Session,
  { directory }: Pick<ComposeProject, 'directory'>,
): Promise<{ readonly node: string | null; readonly isConfined: boolean }> {
  const isSocket = (await client.http.address()).kind === 'unix'
  const query = isSocket ? { folder: directory } : {}
  const { Folder, Role } = await client.call('GET /mesh/whoami', { query })

  // A socket can be forwarded, or mounted into the container of a CI job.
  const seesFolder = Folder === undefined || Folder.Identity === (await folderIdentityOf(directory))
  return {
    node: isSocket && seesFolder ? (Folder?.NodeID ?? '') : null,
    isConfined: Role === 'releaser',
  }
}

async function readCluster(session: Session, project: ComposeProject) {
  const { client } = session
  const [{ node, isConfined }, services] = await Promise.all([
    identifyCaller(session, project),
    client.services({ label: [`${namespaceLabel}=${project.name}`] }),
  ])
  const volumes = isConfined ? [] : await client.call('GET /mesh/volumes')
  return {
    node,
    keepsBinds: isConfined,
    deployed: services.map(({ Spec }) => Spec),
    volumes: new Set(volumes.map(({ Name }) => Name)),
  }
}

/** A service that had its paths before keeps its placement: their files may be on every node. */
function nodesOfServices(
  project: ComposeProject,
  paths: readonly ProjectPath[],
  { node, deployed }: { readonly node: string | null; readonly deployed: readonly ServiceSpec[] },
): Map<string, string> {
  const nodes = new Map<string, string>()
  for (const each of paths.filter(({ source }) => source.kind === 'node')) {
    const names = each.lines.map(({ service }) => serviceName(project, service))
    const [former] = deployed.flatMap((it) => (names.includes(it.Name) && projectNodeOf(it)) || [])
    const id = former ?? (isNewPathOfNode(each) ? node : null)
    if (id) for (const name of names) nodes.set(name, id)
  }
  return nodes
}

function foldersOfServices(
  project: ComposeProject,
  paths: readonly ProjectPath[],
): Map<string, ProjectFolders> {
  const folders = new Map<string, ProjectFolders>()
  for (const { source, relative, local, lines } of paths) {
    if (source.kind !== 'node' || !['folder', 'empty', 'missing'].includes(local)) continue
    for (const { service } of lines.filter(({ mount }) => mount.read_only !== true)) {
      const name = serviceName(project, service)
      folders.set(name, { ...folders.get(name), [source.path]: relative })
    }
  }
  return folders
}

const outsideRisk = ({ name }: ComposeProject, path: string): NamedRisk => ({
  id: `data:${path}:${name}`,
  text: `the deploy would copy ${path} to the nodes, which is outside the project's folder`,
  remedy: 'move it into the project',
})
