// The network namespace in which this process runs.
import { readFileSync, readlinkSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { orNull } from '#mesh/base/mesh-error.ts'

/** Returns an id that only the processes of this network namespace share, or null without `/proc`. */
export const ownNetworkId = (): string | null =>
  orNull(() => {
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim()
    return `${boot} ${readlinkSync('/proc/self/ns/net')}`
  })

/** Lists the IP addresses of all interfaces. */
export const ownAddresses = (): string[] =>
  Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
