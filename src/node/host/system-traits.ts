// Reads the traits of this host that its files show.
import { existsSync } from 'node:fs'
import type { HostTrait } from '#model/host-traits.ts'
import type { Remedy } from '#model/remedies.ts'
import { readProcFile } from '#platform/kernel/syscalls.ts'

/**
 * Whether this process runs in a user namespace, where root is not the kernel's own, as in an
 * unprivileged LXC container (user_namespaces(7)).
 */
export const isInUserNamespace = (): boolean =>
  readProcFile('/proc/self/uid_map')?.includes(' 4294967295') === false

/**
 * Lists the traits of this host that decide which hints can be followed: it is a container, uses
 * dnf, or has Docker as a snap.
 */
export function readSystemTraits(): HostTrait[] {
  const traits: HostTrait[] = []
  if (isInUserNamespace() || existsSync('/run/systemd/container')) traits.push('container')
  if (existsSync('/usr/bin/dnf') && !existsSync('/usr/bin/apt-get')) traits.push('dnf')
  if (existsSync('/snap/bin/docker') && !existsSync('/usr/bin/docker')) traits.push('snap')
  return traits
}

/** Adds this host's traits to a remedy, so that every reader words it for this host. */
export function localRemedy(remedy: Remedy): Remedy {
  const traits = readSystemTraits()
  return traits.length === 0 ? remedy : { ...remedy, traits }
}
