// POSIX paths. `node:path` is not used, because it reads the working directory of the process.

/** Removes `.`, `..`, repeated slashes and a trailing slash from an absolute path. */
export function cleanPath(path: string): string {
  if (!path.startsWith('/')) return path
  const segments: string[] = []
  for (const segment of path.split('/')) {
    if (segment === '..') segments.pop()
    else if (segment !== '' && segment !== '.') segments.push(segment)
  }
  return `/${segments.join('/')}`
}

/** What relative paths and `~` refer to. */
export interface PathBase {
  /** The absolute path of the directory at which relative paths start. */
  readonly directory: string
  readonly home: string
}

/** Makes a path absolute. An absolute path stays as written, as in Docker's tools. */
export function resolvePath(path: string, { directory, home }: PathBase): string {
  if (path.startsWith('/')) return path
  const isInHome = path === '~' || path.startsWith('~/')
  return cleanPath(isInHome ? `${home}/${path.slice(1)}` : `${directory}/${path}`)
}

/** Returns the folder that contains an absolute path. */
export const directoryOf = (path: string): string => cleanPath(`${path}/..`)

/** Whether `path` is the absolute path `folder`, or lies in it. */
export function containsPath(folder: string, path: string): boolean {
  const outer = cleanPath(folder)
  return `${cleanPath(path)}/`.startsWith(outer === '/' ? outer : `${outer}/`)
}

/** Lists the folders below the root that lead to a clean absolute path, and then that path. */
export function pathsDownTo(path: string): string[] {
  const segments = path.split('/')
  return segments.slice(1).map((_, depth) => segments.slice(0, depth + 2).join('/'))
}
