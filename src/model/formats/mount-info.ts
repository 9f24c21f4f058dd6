// The format of `/proc/PID/mountinfo` (proc_pid_mountinfo(5)).

/** One mount: a line of `/proc/PID/mountinfo`. */
export interface MountEntry {
  /** The mount point, as that process sees it. */
  readonly point: string
  /** The type of the file system, such as `ext4` or `fuse.sshfs`. */
  readonly type: string
}

/** Lists the mounts in the order of the file. */
export const parseMountInfo = (text: string): MountEntry[] =>
  text.split('\n').flatMap((line) => {
    const fields = line.split(' ')
    const type = fields[fields.indexOf('-') + 1] ?? ''
    return fields[4] === undefined ? [] : { point: unescapeOctal(fields[4]), type }
  })

const unescapeOctal = (text: string): string =>
  text.replaceAll(/\\([0-7]{3})/g, (_, octal: string) =>
    String.fromCodePoint(Number.parseInt(octal, 8)),
  )
