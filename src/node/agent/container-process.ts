// Observes the main process of a container through proc(5), which needs no engine.
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'

/** The main process of a container. */
export interface ContainerProcess {
  /** Resolves with true only if the process has certainly ended. Never rejects. */
  hasExited(): Promise<boolean>
  /** Whether no process has its id. It costs one system call, and misses a zombie and a reused id. */
  isGone(): boolean
}

/** Indexes into the fields of `/proc/PID/stat` that follow the command name (proc_pid_stat(5)). */
const statField = { state: 0, threads: 17, startTime: 19 }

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
  const readStat = async (): Promise<string[]> => {
    const text = await read('stat')
    return text.slice(text.lastIndexOf(')') + 2).split(' ')
  }
  const startTime = (await readStat().catch(() => []))[statField.startTime]
  const cgroups = await read('cgroup').catch(() => '')
  if (startTime === undefined || !cgroups.includes(containerId)) return null
  return {
    isGone: () => !existsSync(`${procDir}/${pid}`),
    async hasExited() {
      try {
        const stat = await readStat()
        // A process whose first thread has ended also shows as a zombie.
        const isZombie = stat[statField.state] === 'Z' && stat[statField.threads] === '1'
        return isZombie || stat[statField.startTime] !== startTime
      } catch (error) {
        return ['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '')
      }
    },
  }
}
