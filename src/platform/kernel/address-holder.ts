// Asks the kernel whether a container still has its address. Neither the engine nor the daemon takes part.

import { existsSync, readFileSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'

/** The objects of the kernel that end before a container's address can pass to another container. */
interface KernelObjects {
  readonly bootId: string
  readonly pid: number
  readonly links: readonly string[]
}

/** The first 32 bits of the random id of this boot. Null if the kernel does not show it. */
export const currentBootId = orNull(() =>
  readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').slice(0, 8),
)

/** Whether the process and the links of an `AddressHolder` all exist. It needs no privilege and no descriptor. */
export const isHolderPresent = ({ bootId, pid, links }: KernelObjects): boolean =>
  bootId === currentBootId && links.every(hasLink) && hasProcess(pid)

/**
 * Whether this network namespace has a link. Netlink would wait for the RTNL lock while containers
 * start and stop, and `/sys` may show another namespace.
 */
const hasLink = (name: string): boolean => existsSync(`/proc/sys/net/ipv4/conf/${name}`)

function hasProcess(pid: number): boolean {
  if (existsSync(`/proc/${pid}`)) return true

  // The mount option `hidepid` hides the processes of other users, but not from kill(2).
  try {
    return process.kill(pid, 0)
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'ESRCH'
  }
}
