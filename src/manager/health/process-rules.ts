// The check `processes`: whether an update of the host has reached meshd's own processes.
import { countObserved, needsRestart, nodesWhere } from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf } from '#model/formats/words.ts'
import { checkEachNode, gapOf, type DoctorCheck } from './check.ts'

/** The finding for a process that still maps a file that an update has replaced. */
export const replacedFiles: Finding = {
  severity: 'warning',
  what: 'an update has replaced a program or a library that its processes still use',
  hint: 'run `systemctl restart meshd` there, which keeps the connections of published ports; then unlock a manager with autolock',
}

/** Reports the processes that still run the code from before an update. */
export const processesCheck: DoctorCheck = {
  name: 'processes',
  needsNodes: true,
  findings: (examination) =>
    checkEachNode(examination, ({ observation }) => {
      const stale = observation.processes.filter(needsRestart)
      if (stale.length === 0) return []
      const files = listOf(stale.flatMap(({ replaced }) => replaced ?? []))
      const names = listOf(stale.map(({ name }) => `the ${name}`))
      const what = `an update has replaced ${files}, but has not reached ${names}`
      const isRelayLeft = stale.every(({ name }) => name === 'socket relay')
      const reboot = isRelayLeft ? '; without root or Linux 5.6, drain the node and reboot it' : ''
      return [{ severity: 'warning', what, hint: replacedFiles.hint + reboot }]
    }),
  gaps: (examination) =>
    gapOf(
      'a process on',
      nodesWhere(examination, ({ processes }) => processes.some((it) => it.replaced === null)),
      'its mappings cannot be read',
    ),
  summary(examination) {
    const draining = listOf(
      nodesWhere(examination, ({ processes }) => processes.some((it) => it.name === 'old ingress')),
    )
    const slow = listOf(
      nodesWhere(examination, ({ processes }) => processes.some((it) => it.lacksNettle === true)),
    )
    const parts = [
      `the programs and libraries of meshd on ${countObserved(examination)}`,
      draining && `an old ingress still has connections on ${draining}`,
      slow &&
        `TLS handshakes take more CPU time on ${slow} until you install Nettle (libhogweed.so.6), and then stop and start meshd`,
    ]
    return parts.filter(Boolean).join('; ')
  },
}
