import { networkInterfaces } from 'node:os'

let known: string[] = []

/** Of this machine, but for those that mean nothing without the name of a link. */
export function localAddresses(): string[] {
  known = readAddresses() ?? known
  return known
}

/** Null when they cannot be read: asking takes a descriptor, and there may be none left. */
function readAddresses(): string[] | null {
  try {
    return Object.values(networkInterfaces())
      .flatMap((addresses) => addresses ?? [])
      .map(({ address }) => address)
      .filter((address) => !/^fe[89ab]/i.test(address))
  } catch {
    return null
  }
}
