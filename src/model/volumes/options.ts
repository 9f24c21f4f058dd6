// Compares the driver and the options of a volume with those that a mount asks for.
import { hash32 } from '#mesh/base/hash.ts'
import type { Driver, Mount } from '../container-spec.ts'

/**
 * Returns a number that stands for a volume's driver and options, which may hold a password. Other
 * drivers than `local` need not return the options that they were given, so only their name counts.
 */
export function optionsKeyOf({ Name, Options = {} }: Driver): number {
  const driver = (Name || 'local').replace(/:latest$/, '')
  const options = Object.entries(driver === 'local' ? Options : {}).map((it) => it.join('='))
  return hash32(JSON.stringify([driver, ...options.sort()])) >>> 0
}

/** The key of a volume of the driver `local` without options. */
export const plainOptionsKey: number = optionsKeyOf({})

/** Returns the driver and the options that a mount asks for, unless those are the defaults. */
export function wantedDriverOf({ VolumeOptions }: Mount): Driver | undefined {
  const wanted = VolumeOptions?.DriverConfig
  return wanted && optionsKeyOf(wanted) !== plainOptionsKey ? wanted : undefined
}

/** What to do about a volume that exists with other options. */
export const otherOptionsRemedy = (name: string): string =>
  `use the options that \`docker volume inspect ${name}\` shows on its node, or give the new volume another name`
