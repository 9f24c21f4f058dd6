// Warns of the keys that give a service its whole node, so that a stack file cannot hide them.
import { cleanPath } from '#model/formats/posix-path.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { positionOf } from '../schema/shape.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'

/** Folders and sockets that hold keys or give control. A mount of a parent includes them. */
const sensitivePaths = [
  '/run/docker.sock',
  '/run/meshd.sock',
  '/run/containerd/containerd.sock',
  '/var/lib/meshd',
  '/var/lib/docker/volumes',
  '/etc/shadow',
  '/etc/ssh',
  '/root/.ssh',
  '/proc/1',
  '/dev/mem',
]

/** The engine's socket is left out: so many stacks mount it that a warning would hide the others. */
function isSensitive(source: string): boolean {
  const path = cleanPath(source).replace(/^\/var\/run(?=\/|$)/, '/run')
  if (path === '/run/docker.sock') return false
  const folder = path === '/' ? path : `${path}/`
  return (
    path.startsWith('/var/lib/meshd/') ||
    sensitivePaths.some((each) => `${each}/`.startsWith(folder))
  )
}

/** Adds a warning for each bind mount of a system folder. */
export function warnOfHostAccess(service: ComposeService, diagnostics: Diagnostics): void {
  for (const mount of service.volumes ?? []) {
    const { type, source = '', read_only: isReadOnly } = mount
    if (type !== 'bind' || !isSensitive(source)) continue
    const access = isReadOnly === true ? 'read' : 'read and change'
    diagnostics.warn(positionOf(mount), `the service can ${access} ${source} of its node`)
  }
}
