// The conditions of floating addresses.
import { reportAddress } from '#model/addresses/report.ts'
import { floatingAddressesOf, type FloatingAddress } from '#model/cluster/floating-address.ts'
import type { ClusterView } from '#model/observed.ts'
import { addressRemedy } from './address-rules.ts'
import { defaultHoldMs, present, type AlertCondition } from './condition.ts'

/** A move stays a condition for this long, so that the next leader reports it if this one does not. */
const moveConditionMs = 5 * 60_000

/** Lists the recent moves, and the addresses that have no holder or several. */
export const addressConditions = (view: ClusterView, nowMs: number): AlertCondition[] =>
  floatingAddressesOf(view.catalog).flatMap((address) => [
    ...moves(address, nowMs),
    ...failure(view, address, nowMs),
  ])

function moves({ Address, History = [] }: FloatingAddress, nowMs: number): AlertCondition[] {
  return History.filter(
    ({ Index, RecordedAtMs }) => Index > 0 && Math.abs(nowMs - RecordedAtMs) < moveConditionMs,
  ).map(({ NodeName, Reason, RecordedAtMs }) =>
    present(`${Address}/${RecordedAtMs}`, {
      Kind: 'address-moved',
      Subject: Address,
      Severity: 'warning',
      Title: `Address ${Address} has moved to ${NodeName}`,
      Detail: Reason,
      Remedy: 'it does not move back by itself; see `meshctl address ls`',
      holdMs: 0,
    }),
  )
}

function failure(view: ClusterView, address: FloatingAddress, nowMs: number): AlertCondition[] {
  const report = reportAddress(view, address, nowMs)
  const { Address, Status, Reason } = report
  if (Status !== 'unheld' && Status !== 'conflict') return []
  const condition = present(Address, {
    Kind: 'address-failing',
    Subject: Address,
    Severity: 'error',
    Title: `Address ${Address} ${Status === 'unheld' ? 'has no holder' : 'is on several machines'}`,
    Detail: Reason,
    Remedy: addressRemedy(report),
    holdMs: defaultHoldMs,
  })
  return [condition]
}
