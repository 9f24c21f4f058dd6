import { readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { bridgeDevice } from '#model/network.ts'
import { TapQueue } from '#platform/kernel/tap.ts'
import { readHostRoutes } from '#platform/runtime/host-routes.ts'
import type { RunCommand } from './host-command.ts'
import {
  planLinks,
  sysctlsOf,
  tapsOfOthers,
  type HostLink,
  type TapOwner,
  type WantedLinks,
} from './link-plan.ts'
import { planRoutes, routeListing, type RoutingState } from './route-plan.ts'

/** A container's port can vanish between the listing and the commands. */
const maxAttempts = 3

/**
 * Brings TAP devices, bridge settings, routes and policy rules in line with `networks`, and deletes the TAP
 * devices of other networks.
 *
 * @returns The ids of the networks whose bridge does not exist.
 * @throws Error with the message of `ip`.
 */
export async function syncLinks(
  networks: readonly WantedLinks[],
  run: RunCommand,
  owner: TapOwner,
): Promise<string[]> {
  for (let attempt = 1; ; attempt++) {
    const state = await readState(run)
    // After a failure, the ingress reports that it cannot open the device.
    for (const tap of tapsOfOthers(state.links, owner)) TapQueue.setOwner(tap, owner.uid)
    const commands = [
      ...planLinks(networks, state.links, owner.uid),
      ...planRoutes(networks, state),
    ]
    await setSysctls(networks)
    const script = commands.map((command) => `${command}\n`).join('')
    const error = script === '' ? null : (await run('ip', ['-force', '-batch', '-'], script)).error
    // Once more, for the TAP devices that are new.
    if (script !== '') await setSysctls(networks)
    if (error !== null && attempt === maxAttempts) throw new Error(error)
    // A new address brings routes that the next plan deletes.
    const isComplete = error === null && !script.includes('address add')
    if (isComplete || attempt === maxAttempts) {
      const names = new Set(state.links.map(({ ifname }) => ifname))
      return networks.map(({ id }) => id).filter((id) => !names.has(bridgeDevice(id)))
    }
  }
}

async function readState(run: RunCommand): Promise<RoutingState> {
  const [links, { output, error }, mainRoutes] = await Promise.all([
    run('ip', ['-json', '-details', 'address', 'show']),
    run('ip', ['-4', '-batch', '-'], routeListing),
    readHostRoutes(),
  ])
  if (links.error !== null) throw new Error(links.error)
  if (error !== null && !error.includes('table does not exist')) throw new Error(error)
  return { links: JSON.parse(links.output) as HostLink[], mainRoutes, listing: output }
}

/**
 * Writes only values that differ, because a write flushes the route cache. udev and `sysctl --system`
 * may change them at any time. A missing file belongs to a device that does not exist yet, or to a
 * kernel without IPv6.
 */
async function setSysctls(networks: readonly WantedLinks[]): Promise<void> {
  for (const [name, value] of networks.flatMap(({ id }) => Object.entries(sysctlsOf(id)))) {
    const path = `/proc/sys/net/${name}`
    try {
      if (Number(readFileSync(path, 'latin1')) !== value) await writeFile(path, String(value))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    }
  }
}
