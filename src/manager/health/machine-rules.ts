// The doctor's report on a machine that is in no cluster yet.
import { adaptHint } from '#model/host-traits.ts'
import type { MachineObservation, Measurement } from '#model/diagnosis/observations.ts'
import type { DoctorReport, Finding } from '#model/diagnosis/report.ts'
import { gapOf, type CheckSummary } from './check.ts'
import { reportOf, resultOf } from './diagnose.ts'
import { diskProblems, engineFaults, kernelProblems, kernelScope, noEngine } from './node-rules.ts'

/** What a node needs to enter a cluster, besides a `MachineObservation`. */
export interface JoinNeeds {
  /** The cluster ports that the node would use, as text. */
  readonly ports: string
  readonly portProblems: readonly Finding[]
  readonly availableMib: number
}

/**
 * Available memory below which the doctor warns before a join. A manager with its ingress takes up
 * to 230 MB, of which the waiting daemon already has a part.
 */
const minAvailableMib = 200

const missingEngine: Finding = {
  severity: 'error',
  what: 'the socket of the Docker engine does not exist',
  hint: 'install Docker Engine 20.10 or later and start it, or give meshd its --docker-socket',
}

/** Judges the engine, kernel, ports, memory and disks of a machine. The report lists no nodes. */
export function diagnoseMachine(machine: MachineObservation, needs: JoinNeeds): DoctorReport {
  const { engine, disks, traits, unmeasured } = machine
  const check = (
    name: string,
    summary: CheckSummary,
    findings: Iterable<Finding>,
    measurements: readonly Measurement[] = [],
  ) => {
    const adapted = [...findings].map((it) => ({ ...it, hint: adaptHint(it.hint, traits) }))
    const missing = measurements.filter((it) => unmeasured.includes(it))
    return resultOf(name, summary, adapted, gapOf('', missing, 'not readable'))
  }

  const memory = `${needs.availableMib} MiB available`
  const lowMemory: Finding = {
    severity: 'warning',
    what: `the machine has only ${memory}, and a node needs about ${minAvailableMib} MiB besides its tasks`,
    hint: 'stop other programs, or give the machine more memory',
  }

  const version = engine ? `Docker ${engine.version}`.trim() : noEngine
  const space = disks.map((it) => `${Math.floor(it.freeBytes / 2 ** 20)} MiB free in ${it.path}`)
  const hint = 'free space there, or enlarge the disk'
  const lowDisks = disks.flatMap((disk) => diskProblems(disk, {})).map((it) => ({ ...it, hint }))

  const results = [
    check('engine', version, engine?.error === 'ENOENT' ? [missingEngine] : engineFaults(machine), [
      'engine-rules',
      'engine-processes',
    ]),
    check('kernel', engine ? kernelScope([machine]) : noEngine, kernelProblems(machine, false)),
    check('cluster-ports', needs.ports, needs.portProblems),
    check('memory', memory, needs.availableMib < minAvailableMib ? [lowMemory] : []),
    check('disk', space.join(', '), lowDisks, ['meshd-disk', 'engine-disk']),
  ]
  const findings = results.flatMap((it) => it.findings)
  return { ...reportOf(results, findings), Nodes: [] }
}
