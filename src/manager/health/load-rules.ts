import {
  observedNodes,
  type Examination,
  type LoadObservation,
} from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf } from '#model/formats/words.ts'

/** Refusals are reported for this long, so that a daily run of `doctor` sees them. */
const recentMs = 24 * 3_600_000
const maxUsage = 0.7

const capacityRemedies: Readonly<Record<LoadObservation['bound'], string>> = {
  descriptors: 'raise the limit of open files (`LimitNOFILE=` in a systemd unit)',
  memory: 'add memory or nodes',
  threads: 'add cores or nodes',
}

/**
 * Returns the description and the remedy of a refusal by the node's own limits. Returns null for a
 * fixed limit, which does what the operator has asked for.
 */
function describe(reason: string, bound: LoadObservation['bound']): [string, string] | null {
  switch (reason) {
    case 'source-share':
    case 'idle-closed':
      return [
        'was nearly full and turned away its heaviest clients',
        `if that is a proxy, trust it; if the traffic is wanted, ${capacityRemedies[bound]}`,
      ]
    case 'upstream-share':
      return [
        'was nearly full and refused requests for its busiest service',
        `look for a service that responds slowly, or ${capacityRemedies[bound]}`,
      ]
    case 'pending-requests':
      return [
        'refused clients because too many were waiting for a task of one service',
        '`meshctl service ls` shows a service without a task; if it only restarted, shorten its start',
      ]
    case 'peer':
      return ['was full and refused traffic from other nodes', capacityRemedies[bound]]
    case 'path-share':
      return [
        'had nearly no more connections to a task or a node, and refused its heaviest clients',
        'if the traffic is wanted, run more tasks, on more nodes',
      ]
    case 'header-memory':
      return [
        'refused large request heads for lack of memory',
        'if the traffic is wanted, raise `max-header-memory`',
      ]
    case 'tcp-memory':
      return [
        'ended stalled downloads for lack of TCP memory',
        'if the traffic is wanted, add memory or raise `net.ipv4.tcp_mem`, also on the nodes of the tasks',
      ]
    case 'spool-space':
      return [
        'failed requests with `buffering` for lack of disk space',
        "free space on the disk of the node's data directory, or set `buffering.maxRequestBodyBytes`",
      ]
    case 'spool-disk':
      return [
        'could not write or read the files of `buffering`',
        "check the disk of the node's data directory, and restart meshd if its folder ingress-spool is missing",
      ]
    default:
      return null
  }
}

/** Reports an ingress that is nearly full, or that has lately refused clients to protect itself. */
export function checkLoad(examination: Examination): Finding[] {
  return observedNodes(examination).flatMap(({ name, observation: { load } }) => {
    if (load === undefined) return []
    const warning = { severity: 'warning', nodes: [name] } as const
    const { slots, maxSlots, bound } = load
    const recent = load.refusals.flatMap(({ reason, lastAtMs, lastSource }) => {
      const texts = describe(reason, bound)
      const ageMs = examination.nowMs - lastAtMs
      return texts === null || ageMs > recentMs ? [] : { texts, ageMs, lastSource }
    })

    const findings = [...Map.groupBy(recent, ({ texts }) => texts[0])].map(([action, same]) => {
      const minutes = Math.max(0, Math.round(Math.min(...same.map(({ ageMs }) => ageMs)) / 60_000))
      const sources = listOf(same.map(({ lastSource }) => lastSource))
      const what = `the ingress ${action}, last ${sources}, ${minutes} min ago`
      return { ...warning, what, hint: same[0]?.texts[1] ?? '' }
    })

    if (slots <= maxUsage * maxSlots) return findings
    const what = `the ingress holds ${slots} of at most ${maxSlots} sockets and requests`
    return [{ ...warning, what, hint: capacityRemedies[bound] }, ...findings]
  })
}
