import { existsSync, readdirSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { orNull } from '#mesh/base/mesh-error.ts'
import { ifExists } from '#mesh/storage/fs-disk.ts'
import { bridgeDevice } from '#model/network.ts'
import { listHostLinks } from '#platform/kernel/interfaces.ts'
import { readProcFile } from '#platform/kernel/syscalls.ts'
import { TapQueue } from '#platform/kernel/tap.ts'
import type { RunCommand } from './host-command.ts'
import {
  hasContainers,
  incompleteNetworks,
  isBridgeDevice,
  planLinks,
  sysctlsOf,
  tapsOfOthers,
  type TaskBridgeLink,
  type WantedLinks,
} from './link-plan.ts'
import { planRoutes, planVipRoutes, routeListing } from './route-plan.ts'

/**
 * How often the `ip` commands are planned and run before a failure counts. A container's port can
 * vanish between the listing and the commands.
 */
const maxAttempts = 3

interface LinkOptions {
  /** The uid of the ingress, which owns the TAP devices. */
  readonly ownerUid: number
  readonly taskBridges: readonly TaskBridgeLink[]
  /** Reads the routes and sysctls of all networks. Otherwise it reads only those of new devices. */
  readonly isCheck: boolean
  /** The networks of the last call, if that has set up all of them. */
  readonly previous: readonly WantedLinks[] | null
}

/**
 * Brings TAP devices, bridge settings, routes and policy rules in line with `networks`, and deletes the TAP
 * devices of other networks. It also restores `taskBridges`.
 *
 * @returns The ids of the networks whose bridge does not exist.
 * @throws Error with the message of `ip`.
 */
export async function syncLinks(
  networks: readonly WantedLinks[],
  run: RunCommand,
  { ownerUid, taskBridges, isCheck, previous }: LinkOptions,
): Promise<string[]> {
  for (let attempt = 1; ; attempt++) {
    const links = listHostLinks()
    // After a failure, the ingress reports that it cannot open the device.
    for (const tap of tapsOfOthers(links, ownerUid)) TapQueue.setOwner(tap, ownerUid)

    // Most calls follow a change of one service, and need no listing of the routes.
    const incomplete = incompleteNetworks(networks, links)
    const isKnown = previous !== null && !isCheck && attempt === 1 && incomplete.length === 0
    const routes =
      (isKnown ? planVipRoutes(networks, previous) : null) ??
      planRoutes(networks, { links, listing: await listRoutes(run) })
    const commands = [...planLinks(networks, links, ownerUid, taskBridges), ...routes]

    await setSysctls(isCheck ? networks : incomplete)
    const script = commands.map((command) => `${command}\n`).join('')
    const error = script === '' ? null : (await run('ip', ['-force', '-batch', '-'], script)).error
    // Once more, for the TAP devices that are new.
    await setSysctls(incomplete)
    if (error !== null && attempt === maxAttempts) throw new Error(error)

    // A new bridge needs its address, and that brings routes that the next plan deletes.
    const isComplete = error === null && !/^(?:address|link) add /m.test(script)
    if (isComplete || attempt === maxAttempts) {
      const names = new Set(links.map(({ name }) => name))
      return networks.map(({ id }) => id).filter((id) => !names.has(bridgeDevice(id)))
    }
  }
}

/**
 * Deletes the unused bridges of overlay networks that the engine no longer has. The engine leaves a
 * device behind if it believes that another program has created it. A failure waits for the next call.
 *
 * @param known - The devices of the engine's networks. None may be in the making.
 */
export async function deleteStrayBridges(
  known: readonly (string | null)[],
  run: RunCommand,
  devices: readonly string[] = readdirSync('/proc/sys/net/ipv4/conf'),
  readLinks = listHostLinks,
): Promise<void> {
  for (const name of devices.filter((it) => isBridgeDevice(it) && !known.includes(it))) {
    const links = orNull(readLinks)
    if (links !== null && !hasContainers(name, links)) await run('ip', ['link', 'delete', name])
  }
}

/** Whether this network namespace has a device. `/sys` may show those of another one. */
export const hasDevice = (name: string): boolean => existsSync(`/proc/sys/net/ipv4/conf/${name}`)

async function listRoutes(run: RunCommand): Promise<string> {
  const { output, error } = await run('ip', ['-4', '-batch', '-'], routeListing)
  if (error !== null && !error.includes('table does not exist')) throw new Error(error)
  return output
}

/**
 * Lists the sysctls of the networks' devices that have another value, as paths with the wanted values.
 * udev and `sysctl --system` may change them at any time, and the kernel has no event for most of them.
 * A missing file belongs to a device that does not exist yet, or to a kernel without IPv6.
 */
export const wrongSysctls = (networks: readonly { readonly id: string }[]): [string, number][] =>
  networks
    .flatMap(({ id }) => Object.entries(sysctlsOf(id)))
    .map(([name, value]): [string, number] => [`/proc/sys/net/${name}`, value])
    .filter(([path, value]) => Number(readProcFile(path) ?? value) !== value)

/**
 * Sets the sysctls of the networks' devices. It writes only values that differ, because a write
 * flushes the route cache.
 */
async function setSysctls(networks: readonly WantedLinks[]): Promise<void> {
  for (const [path, value] of wrongSysctls(networks)) await ifExists(writeFile(path, String(value)))
}
