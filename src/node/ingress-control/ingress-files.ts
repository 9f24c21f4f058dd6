// The files of the active ingress in the data directory, which a confined one cannot touch itself.

import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { controlSocketName } from '#wire/ingress-message.ts'

const pidFileName = 'ingress.pid'

/** A full disk must not stop the ingress, so errors are ignored. */
export function writeIngressPid(dataDir: string, pid: number): void {
  orNull(() => writeFileSync(join(dataDir, pidFileName), `${pid}\n`, { mode: 0o600 }))
}

/** Removes the pid file and the control socket of an ingress that has exited. */
export function removeIngressFiles(dataDir: string): void {
  for (const name of [controlSocketName, pidFileName]) orNull(() => rmSync(join(dataDir, name)))
}
