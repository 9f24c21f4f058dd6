import type { ProcessObservation } from '#model/diagnosis/observations.ts'
import { readReplacedFiles } from '#platform/runtime/replaced-files.ts'
import { relayPidOf } from '../containers/socket-relay/socket-relay.ts'
import { relayFolderOf } from '../containers/socket-relay/standalone-links.ts'
import type { IngressSupervisor } from '../ingress-control/ingress-supervisor.ts'

/** Finds the replaced files of this node's long-lived processes. */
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
  return pids.flatMap(([name, pid]) =>
    pid === null ? [] : { name, replaced: readReplacedFiles(pid) },
  )
}
