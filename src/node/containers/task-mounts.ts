// Compares a mount of a running task with the folder of the host that it should show. A container keeps the
// mounts that it had at its start, so the two differ after a disk was mounted or unmounted, or a folder replaced.
import { opendir, readFile, realpath, stat } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { parseMountInfo } from '#platform/kernel/mount-info.ts'
import { shareReads } from '#platform/runtime/shared-reads.ts'

/** One mount of a container. */
export interface TaskMount {
  /** A process of the container, in this daemon's PID namespace. */
  readonly pid: number
  /** The path of the mount in the container. */
  readonly target: string
  /**
   * The container paths of all volumes and bind mounts of its spec. Files below another of these
   * paths belong to that other mount.
   */
  readonly targets: readonly string[]
}

/** File systems without data of their own, which an engine or a privileged task mounts within a volume. */
const virtualTypes =
  /^(?:tmpfs|overlay|nsfs|proc|sysfs|devtmpfs|devpts|mqueue|cgroup2?|fuse(?:\..+)?)$/
const maxComparedMounts = 256

const isBelow = (path: string, folder: string): boolean => path.startsWith(`${folder}/`)

const identityOf = (path: string): Promise<string | null> =>
  stat(path, { bigint: true }).then(
    ({ dev, ino }) => `${dev}:${ino}`,
    () => null,
  )

async function hasEntries(folder: string): Promise<boolean> {
  try {
    await using entries = await opendir(folder)
    return (await entries.read()) !== null
  } catch {
    return false
  }
}

const mountsOf = async (process: number | 'self') =>
  parseMountInfo(await readFile(`/proc/${process}/mountinfo`, 'utf8').catch(() => ''))

const readOwnMounts = shareReads(() => mountsOf('self'))

/**
 * Finds a folder in which the task has files, but which is not the same folder as at that place on
 * the host. It compares the device and inode of the top folder, and of every mount point below it
 * on either side.
 *
 * @returns Null if there is none, or if the process has ended.
 */
export async function findHiddenFolder(
  { pid, target, targets }: TaskMount,
  folder: string,
): Promise<{ readonly inTask: string; readonly onHost: string } | null> {
  const root = `/proc/${pid}/root`
  const mounts = await mountsOf(pid)

  // Only a mount point is free of links, which would resolve against the root of the host.
  const isPoint = (path: string): boolean => mounts.some(({ point }) => point === path)
  if (!isPoint(target)) {
    const points = mounts.slice(0, maxComparedMounts).map(({ point }) => root + point)
    const [wanted, ...found] = await Promise.all([folder, ...points].map(identityOf))
    const hasEnded = found.every((it) => it === null)
    const isMounted = wanted && found.includes(wanted)
    return hasEnded || isMounted ? null : { inTask: target, onHost: folder }
  }

  const real = await realpath(folder).catch(() => folder)
  const ofTask = targets.every(isPoint) ? mounts.filter(({ type }) => !virtualTypes.test(type)) : []
  const below = [
    ...ofTask.flatMap(({ point }) => (isBelow(point, target) ? relative(target, point) : [])),
    ...(await readOwnMounts()).flatMap(({ point }) =>
      isBelow(point, real) ? relative(real, point) : [],
    ),
  ]

  const nested = targets.filter((it) => isBelow(it, target))
  for (const path of ['', ...new Set(below)].slice(0, maxComparedMounts)) {
    const inTask = join(target, path)
    const onHost = join(folder, path)
    if (nested.some((it) => it === inTask || isBelow(inTask, it))) continue
    const isSame = (await identityOf(root + inTask)) === (await identityOf(onHost))
    if (!isSame && (await hasEntries(root + inTask))) return { inTask, onHost }
  }
  return null
}
