// The doctor's rules for floating addresses.
import { reportAddresses, type AddressReport } from '#model/addresses/report.ts'
import { floatingAddressesOf } from '#model/cluster/floating-address.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import type { DoctorCheck } from './check.ts'

/** It needs no manager, because the election needs none. */
export const addressesCheck: DoctorCheck = {
  name: 'addresses',
  findings: ({ view, nowMs }) =>
    reportAddresses(view, nowMs).flatMap((it) => [...checkAddress(it), ...checkImpairments(it)]),
  summary({ view }) {
    const { length } = floatingAddressesOf(view.catalog)
    if (length === 0) return { skipped: 'no floating address, see `meshctl address add`' }
    return `${length} floating address${length === 1 ? '' : 'es'}`
  },
}

/** Says what to do about an address that is not simply held. */
export function addressRemedy({ Address, Status }: AddressReport): string {
  const remove = `\`meshctl address rm ${Address}\``
  if (Status === 'unheld')
    return `mend what keeps a node from holding it; if the address is wrong, run ${remove}`
  if (Status === 'conflict') {
    return 'check that the nodes reach each other and share one segment, and that no other machine, DHCP server or keepalived uses the address'
  }
  return 'check that the candidates share one segment, and that its switch or hypervisor lets a machine use a second address'
}

function checkImpairments({ Address, Holders: Nodes, Impairments }: AddressReport): Finding[] {
  if (Impairments.length === 0) return []
  const Problem = `not every candidate can serve all ports of floating address ${Address}: ${Impairments.join('; ')}`
  const Remedy = 'run `meshctl ingress ls` on that node, which shows why a port is closed'
  return [{ Severity: 'warning', Nodes, Problem, Remedy }]
}

function checkAddress(report: AddressReport): Finding[] {
  const { Address, Status, Holders: Nodes, Candidates, Reason, Exclusions } = report
  const subject = `floating address ${Address}`
  if (Status === 'held') {
    if (Candidates.some((name) => !Nodes.includes(name))) return []
    const why = Exclusions.length > 0 ? `: ${Exclusions.join('; ')}` : ''
    const Problem = `no node can take ${subject} over from ${Nodes.join()}${why}`
    return [{ Severity: 'warning', Nodes, Problem, Remedy: 'make a second node a candidate' }]
  }
  const states = {
    unheld: 'has no holder',
    conflict: 'is on several machines',
    unconfirmed: 'may be unreachable',
  }
  const Severity = Status === 'unconfirmed' ? 'warning' : 'error'
  const Problem = `${subject} ${states[Status]}: ${Reason}`
  return [{ Severity, Nodes, Problem, Remedy: addressRemedy(report) }]
}
