// What the `process` runtime can run. It starts tasks directly on the host, without a container.
import type { ContainerSettings, Driver } from './container-spec.ts'

type Setting = keyof ContainerSettings

/** Settings that need a container. A plain process shares the daemon's user and namespaces. */
const containerOnlySettings: readonly Setting[] = [
  'User',
  'Groups',
  'Privileges',
  'TTY',
  'OpenStdin',
  'ReadOnly',
  'Mounts',
  'Hosts',
  'DNSConfig',
  'Sysctls',
  'CapabilityAdd',
  'CapabilityDrop',
  'Ulimits',
  'OomScoreAdj',
  'Secrets',
  'Configs',
]

/** Returns the name of the first setting that the `process` runtime cannot apply, or null. */
export function findUnsupportedSetting(
  settings: ContainerSettings,
  logDriver: Driver | null,
): string | null {
  if (logDriver !== null) return 'LogDriver'
  return containerOnlySettings.find((name) => isNonZero(settings[name])) ?? null
}

/** Whether a value is, or contains, anything other than Go's zero values. */
function isNonZero(value: unknown): boolean {
  if (value === undefined || value === '' || value === 0 || value === false) return false
  return typeof value !== 'object' || value === null || Object.values(value).some(isNonZero)
}

/** The parts of a task spec that decide what is executed. */
export interface TaskProgram {
  readonly image: string
  /** The command followed by its arguments. */
  readonly argv: readonly string[]
  readonly healthTest: readonly string[]
}

/** Describes what the task would execute on the host. Null if it runs only the built-in image. */
export function hostCommandOf({ image, argv, healthTest }: TaskProgram): string | null {
  if (argv.length > 0) return 'a command'
  if (!isWhoami(image)) return `image ${image}`
  return ['CMD', 'CMD-SHELL'].includes(healthTest[0] ?? '') ? 'a health check command' : null
}

/** The built-in test image, which every node can run without a registry. */
export const whoamiImage = 'meshd/whoami:latest'

/** Whether `image` names the built-in image: untagged or `latest`, with or without a digest. */
export function isWhoami(image: string): boolean {
  const withoutDigest = image.replace(/@sha256:[0-9a-f]{64}$/, '')
  return withoutDigest === 'meshd/whoami' || withoutDigest === whoamiImage
}
