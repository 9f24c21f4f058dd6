import { writeFile } from 'node:fs/promises'
import { bridgeDevice } from '#model/network.ts'
import { readHostRoutes } from '#platform/runtime/host-routes.ts'
import type { RunCommand } from './host-command.ts'
import { planLinks, sysctlsOf, type HostLink, type WantedLinks } from './link-plan.ts'

/** A container's port can vanish between the listing and the commands. */
const maxAttempts = 3

/**
 * Brings TAP devices, bridge settings and VIP routes in line with `networks`, and deletes the TAP
 * devices of other networks.
 *
 * @returns The ids of the networks whose bridge does not exist.
 * @throws Error with the message of `ip`.
 */
export async function syncLinks(
  networks: readonly WantedLinks[],
  run: RunCommand,
): Promise<string[]> {
  for (let attempt = 1; ; attempt++) {
    const listing = await run('ip', ['-json', '-details', 'link', 'show'])
    if (listing.error !== null) throw new Error(listing.error)
    const links = JSON.parse(listing.output) as HostLink[]
    const { commands, unconfigured } = planLinks(networks, links, await readHostRoutes())
    await setSysctls(unconfigured)
    const script = commands.map((command) => `${command}\n`).join('')
    const error = script === '' ? null : (await run('ip', ['-force', '-batch', '-'], script)).error
    // Once more, for the TAP devices that are new.
    await setSysctls(unconfigured)
    if (error === null) {
      const names = new Set(links.map(({ ifname }) => ifname))
      return networks.map(({ id }) => id).filter((id) => !names.has(bridgeDevice(id)))
    }
    if (attempt === maxAttempts) throw new Error(error)
  }
}

/** A missing file belongs to a device that does not exist yet, or to a kernel without IPv6. */
async function setSysctls(networkIds: readonly string[]): Promise<void> {
  for (const [path, value] of networkIds.flatMap((id) => Object.entries(sysctlsOf(id)))) {
    await writeFile(`/proc/sys/net/${path}`, String(value)).catch(
      (error: NodeJS.ErrnoException) => {
        if (error.code !== 'ENOENT') throw error
      },
    )
  }
}
