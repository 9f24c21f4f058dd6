// How a deploy from another machine tells a node what a project's empty, writable paths look like.

/** The owner and the permissions of a file or a folder. The ids are those in a container. */
export interface FileAccess {
  readonly uid: number
  readonly gid: number
  readonly mode: number
}

/**
 * The label of a volume that stands for an empty folder. It holds that folder and those in it, as
 * `packFiles` packs them, in Base64.
 */
export const projectFoldersLabel = 'meshd.stack.folders'

const filesFolder = '/var/lib/meshd-files'
const filePattern = new RegExp(
  `^(${filesFolder}/\\w[\\w-]*/(\\d{1,10})-(\\d{1,10})-([0-7]{1,3}))/(.+)$`,
)

/** Returns the start of each path that a file gets on the nodes. `name` is from `nameForPath`. */
export const projectFilePrefix = (name: string): string => `${filesFolder}/${name}/`

/**
 * Returns the path of the nodes for an empty file, which a volume cannot stand for. A bind mount has
 * no labels, so the path names the file's owner and mode.
 *
 * @param relative - Its path from the project's folder.
 */
export function projectFilePath(name: string, relative: string, access: FileAccess): string {
  const owner = `${access.uid}-${access.gid}-${access.mode.toString(8)}`
  return `${projectFilePrefix(name)}${owner}/${relative.replace(/^(?:\.\.?\/)+/, '')}`
}

/** A path of `projectFilePath`: the file is at `names` within `folder`. */
export interface ProjectFile extends FileAccess {
  readonly folder: string
  readonly names: readonly string[]
}

/** Reads a path of `projectFilePath`. Returns null for any other path. */
export function parseProjectFile(path: string): ProjectFile | null {
  const [, folder, uid, gid, mode = '', rest = ''] = filePattern.exec(path) ?? []
  const names = rest.split('/')
  if (folder === undefined || names.some((name) => ['', '.', '..'].includes(name))) return null
  return { folder, names, uid: Number(uid), gid: Number(gid), mode: Number.parseInt(mode, 8) }
}
