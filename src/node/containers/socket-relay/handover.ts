// Passes the relay's listening socket to a new process. Its inode stays, and with it every bind mount.
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'

/** The variable that gives a successor the pid of the relay that it replaces. */
export const predecessorVariable = 'MESH_RELAY_PREDECESSOR'
/** The descriptor at which a successor inherits the listening socket. */
export const inheritedFd = 3
/** A replaced relay ends its connections after this time, as a replaced ingress does by default. */
export const drainTimeoutMs = 3_600_000

const readProc = (pid: number, name: string): string =>
  orNull(() => readFileSync(`/proc/${pid}/${name}`, 'latin1')) ?? ''

/** Returns the inodes of the sockets of a process, by descriptor, without its standard streams. */
function socketsOf(pid: number): Map<number, string> {
  const fds = (orNull(() => readdirSync(`/proc/${pid}/fd`)) ?? []).map(Number)
  return new Map(
    fds.flatMap((fd) => {
      const target = orNull(() => readlinkSync(`/proc/${pid}/fd/${fd}`)) ?? ''
      const inode = /^socket:\[(\d+)\]$/.exec(target)?.[1]
      return fd > 2 && inode !== undefined ? [[fd, inode] as const] : []
    }),
  )
}

/** Returns the descriptor of a relay's listening socket, by the flag `__SO_ACCEPTCON` in proc_net(5). */
export function findListener(pid: number): number | undefined {
  const rows = readProc(pid, 'net/unix').matchAll(/ 00010000 \w+ \w+ +(\d+)/g)
  const listening = new Set(Array.from(rows, ([, inode]) => inode))
  return [...socketsOf(pid)].find(([, inode]) => listening.has(inode))?.[0]
}

/** Makes the predecessor exit after its last connection. A successor calls it once it accepts. */
export function retirePredecessor(pid: number): void {
  const listener = socketsOf(process.pid).get(inheritedFd) ?? ''
  // This also shows that the pid has not been reused.
  const isAccepting = [...socketsOf(pid).values()].includes(listener)
  if (isAccepting) orNull(() => process.kill(pid, 'SIGUSR2'))
}
