/** Whether a process has locked its code, by the text of its proc_pid_status(5). */
export function hasLockedProgram(status: string): boolean {
  const kibOf = (field: string): number =>
    Number(new RegExp(`^${field}:\\s+(\\d+)`, 'm').exec(status)?.[1])
  return kibOf('VmLck') >= kibOf('VmExe')
}
