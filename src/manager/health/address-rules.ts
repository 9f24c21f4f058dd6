// The rules for floating addresses.
import { reportAddress, reportAddresses, type AddressReport } from '#model/addresses/report.ts'
import { floatingAddressesOf, type FloatingAddress } from '#model/cluster/floating-address.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import type { ClusterView } from '#model/observed.ts'
import type { DoctorCheck } from './check.ts'
import { eventConditionMs, type Condition } from './condition.ts'

/**
 * Checks that each floating address has exactly one holder, and a node that can take over. It needs
 * no manager, because the election needs none.
 */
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

/** Lists the recent moves, and the addresses that have no holder or several. */
export const addressConditions = (view: ClusterView, nowMs: number): Condition[] =>
  floatingAddressesOf(view.catalog).flatMap((address) => [
    ...recentMoves(address, nowMs),
    ...checkAddress(reportAddress(view, address, nowMs)).filter((it) => it.severity === 'error'),
  ])

const recentMoves = ({ Address, History = [] }: FloatingAddress, nowMs: number): Condition[] =>
  History.filter(
    ({ Index, RecordedAtMs }) => Index > 0 && Math.abs(nowMs - RecordedAtMs) < eventConditionMs,
  ).map(({ NodeName, Reason, RecordedAtMs }) => ({
    kind: 'address-moved',
    id: `${Address}/${RecordedAtMs}`,
    subject: Address,
    severity: 'warning',
    what: `address ${Address} has moved to ${NodeName}`,
    why: Reason,
    hint: 'it does not move back by itself; see `meshctl address ls`',
    holdMs: 0,
  }))

function checkImpairments({ Address, Holders: nodes, Impairments }: AddressReport): Finding[] {
  if (Impairments.length === 0) return []
  const what = `not every candidate can serve all ports of floating address ${Address}: ${Impairments.join('; ')}`
  const hint = 'run `meshctl ingress ls` on that node, which shows why a port is closed'
  return [{ severity: 'warning', nodes, what, hint }]
}

function checkAddress(report: AddressReport): Condition[] {
  const { Address, Status, Holders: nodes, Candidates, Reason: why, Exclusions } = report
  const about = { kind: 'address-failing', id: Address, subject: Address, nodes } as const
  const name = `floating address ${Address}`
  switch (Status) {
    case 'held': {
      if (Candidates.some((it) => !nodes.includes(it))) return []
      const what = `no node can take ${name} over from ${nodes.join()}`
      const hint = 'make a second node a candidate'
      return [{ ...about, severity: 'warning', what, why: Exclusions.join('; '), hint }]
    }
    case 'unheld': {
      const hint = `mend what keeps a node from holding it; if the address is wrong, run \`meshctl address rm ${Address}\``
      return [{ ...about, severity: 'error', what: `${name} has no holder`, why, hint }]
    }
    case 'conflict': {
      const hint =
        'check that the nodes reach each other, that their cables and switch ports connect them to one segment, and that no other machine, DHCP server or keepalived uses the address'
      return [{ ...about, severity: 'error', what: `${name} is on several machines`, why, hint }]
    }
    case 'unconfirmed': {
      const hint =
        'check that the candidates share one segment, and that its switch or hypervisor lets a machine use a second address'
      return [{ ...about, severity: 'warning', what: `${name} may be unreachable`, why, hint }]
    }
  }
}
