// Observes the main process of a container through proc(5), which needs no engine.
import { readFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'

/** The main process of a container. */
export interface ContainerProcess {
  /** True only if the process has certainly ended. It reads one file, and wakes no other thread. */
  hasExited(): boolean
}

/** Indexes into the fields of `/proc/PID/stat` that follow the command name (proc_pid_stat(5)). */
const statField = { state: 0, threads: 17, startTime: 19 }
const fieldsOf = (text: string): string[] => text.slice(text.lastIndexOf(')') + 2).split(' ')

/**
 * Finds the process that the engine reports for a running container. Its cgroup shows that the pid
 * means the same to this daemon, and its start time tells it from a later process with that pid.
 *
 * @returns Null if it has ended, or if the daemon does not see the engine's processes.
 */
export async function findContainerProcess(
  pid: number,
  containerId: string,
  procDir = '/proc',
): Promise<ContainerProcess | null> {
  const read = (name: string): Promise<string> => readFile(`${procDir}/${pid}/${name}`, 'latin1')
  const startTime = fieldsOf(await read('stat').catch(() => ''))[statField.startTime]
  const cgroups = await read('cgroup').catch(() => '')
  if (startTime === undefined || !cgroups.includes(containerId)) return null
  return {
    hasExited() {
      try {
        const stat = fieldsOf(readFileSync(`${procDir}/${pid}/stat`, 'utf8'))
        // A process whose first thread has ended also shows as a zombie.
        const isZombie = stat[statField.state] === 'Z' && stat[statField.threads] === '1'
        return isZombie || stat[statField.startTime] !== startTime
      } catch (error) {
        return ['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '')
      }
    },
  }
}
