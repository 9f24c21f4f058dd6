import type { StartupSettings } from '../wire/ingress-settings.ts'

export interface Kept extends StartupSettings {
  readonly version: string
}

const names = ['version', 'listenAddr', 'publishAddr', 'dataPathPort', 'workers', 'engine'] as const

/** Why an ingress that runs cannot be kept: what is other than it is to be, as `now -> then`. */
export function changesOf(running: Partial<Kept>, wanted: Kept): Record<string, string> {
  const changed = names.filter((name) => running[name] !== wanted[name])
  return Object.fromEntries(changed.map((name) => [name, `${running[name]} -> ${wanted[name]}`]))
}
