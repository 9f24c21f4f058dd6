import { readFileSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { ProcessObservation } from '#model/diagnosis/observations.ts'
import { nettleLibrary } from '#platform/kernel/tls/nettle.ts'
import { readReplacedFiles } from '#platform/runtime/replaced-files.ts'
import { relayPidOf } from '../containers/socket-relay/socket-relay.ts'
import { relayFolderOf } from '../containers/socket-relay/standalone-links.ts'
import type { IngressSupervisor } from '../ingress-control/ingress-supervisor.ts'

/** Finds the replaced files of this node's long-lived processes, and whether the ingress has Nettle. */
export async function observeProcesses(
  dataDir: string,
  ingress: Pick<IngressSupervisor, 'pid' | 'predecessorPids'>,
): Promise<ProcessObservation[]> {
  const relays = await Promise.all([dataDir, relayFolderOf(dataDir)].map(relayPidOf))
  const pids: (readonly [ProcessObservation['name'], number | null])[] = [
    ['daemon', process.pid],
    ['ingress', ingress.pid],
    ...relays.map((pid) => ['socket relay', pid] as const),
    ...ingress.predecessorPids.map((pid) => ['old ingress', pid] as const),
  ]
  return pids.flatMap(([name, pid]) => {
    if (pid === null) return []
    const replaced = readReplacedFiles(pid)
    return { name, replaced, ...(name === 'ingress' && { lacksNettle: lacksNettle(pid) }) }
  })
}

/** An ingress loads Nettle with its first key, which is that of its own node. */
const lacksNettle = (pid: number): boolean =>
  orNull(() => readFileSync(`/proc/${pid}/maps`, 'utf8'))?.includes(`/${nettleLibrary}`) === false
