// The format of `/proc/PID/mountinfo` (proc_pid_mountinfo(5)).

/** One mount: a line of `/proc/PID/mountinfo`. */
export interface MountEntry {
  /** The mount point, as that process sees it. */
  readonly point: string
  /** The type of the file system, such as `ext4` or `fuse.sshfs`. */
  readonly type: string
  /** Whether it receives the mounts and unmounts of another mount (mount_namespaces(7)). */
  readonly isSlave: boolean
}

/** Lists the mounts in the order of the file. */
export const parseMountInfo = (text: string): MountEntry[] =>
  text.split('\n').flatMap((line) => {
    const fields = line.split(' ')
    if (fields[4] === undefined) return []

    const separator = fields.indexOf('-')
    const isSlave = fields.slice(6, separator).some((tag) => tag.startsWith('master:'))
    return { point: unescapeOctal(fields[4]), type: fields[separator + 1] ?? '', isSlave }
  })

const unescapeOctal = (text: string): string =>
  text.replaceAll(/\\([0-7]{3})/g, (_, octal: string) =>
    String.fromCodePoint(Number.parseInt(octal, 8)),
  )
