// The response of `GET /mesh/addresses`, and the wording that the doctor and notifications share with it.
import { isInFuture } from '#mesh/base/clock.ts'
import { floatingAddressesOf, type FloatingAddress } from '../cluster/floating-address.ts'
import { listOf, namesOf } from '../formats/words.ts'
import type { ClusterView } from '../observed.ts'
import { activeHolders, elect, type Contender, type Election, type Exclusion } from './election.ts'

/** One floating address, as the responding node sees it. Nodes are given by their names. */
export interface AddressReport {
  readonly Address: string
  readonly Constraints: readonly string[]
  /**
   * Whether the address has one holder, several or none. `unconfirmed`: it has one holder, which
   * does not respond on the segment of a candidate.
   */
  readonly Status: 'held' | 'unconfirmed' | 'conflict' | 'unheld'
  readonly Holders: readonly string[]
  /**
   * The nodes that can hold the address, in the order in which they would take over. The holder is
   * among them.
   */
  readonly Candidates: readonly string[]
  /** When the holder claimed the address. */
  readonly SinceMs?: number
  /** What is wrong; if nothing is, why it last moved. May be empty. */
  readonly Reason: string
  /** Why the other nodes are no candidates. */
  readonly Exclusions: readonly string[]
  /** What the candidates cannot serve, such as `n2 cannot open port 443`. */
  readonly Impairments: readonly string[]
}

/** The response of `POST /mesh/addresses` and of a move. */
export interface AddressResult extends AddressReport {
  readonly Warnings: readonly string[]
}

const exclusionTexts: Readonly<Record<Exclusion, string>> = {
  constraint: 'does not meet the constraints',
  drained: 'is drained',
  gone: 'is down',
  silent: 'does not respond on the segment',
  'no-record': 'has not reported on the address',
  stopping: 'was stopped',
  'no-ingress': 'has no working ingress',
  'publish-addr': 'publishes ports only on its --publish-addr',
  'no-subnet': 'has no Ethernet interface in a subnet with this host address',
  'no-carrier': 'has no carrier on its interface in that subnet',
  own: 'has it as an address of its own',
  router: 'uses it as its router',
  taken: 'finds it in use by the machine',
  failed: 'cannot manage addresses',
}

/** Says why a node is no candidate, or what a candidate cannot serve, without its name. */
function describeExclusion({
  exclusion,
  record,
  liveness,
  isHung,
  closedPorts,
}: Contender): string {
  if (exclusion === null) {
    if (liveness !== 'alive') return 'does not respond'
    if (isHung) return 'has an ingress that does not respond'
    return `cannot open port${closedPorts.length === 1 ? '' : 's'} ${listOf(closedPorts)}`
  }
  const text = exclusionTexts[exclusion]
  if (exclusion === 'taken') return `${text} ${record?.responder}`
  return exclusion === 'failed' ? `${text} (${record?.errno}); meshd needs root for that` : text
}

/** Says why a node is no candidate, such as `n1 is drained`, or what an impaired candidate cannot serve. */
export const explainExclusion = (node: Contender): string =>
  `${node.name} ${describeExclusion(node)}`

const pastTenses: Readonly<Record<string, string>> = {
  cannot: 'could not',
  does: 'did',
  finds: 'found',
  has: 'had',
  is: 'was',
  publishes: 'published',
  uses: 'used',
}

/** Like `explainExclusion`, in the past tense, for a text that is still shown when the node is well again. */
export const explainPastExclusion = (node: Contender): string =>
  `${node.name} ${describeExclusion(node).replaceAll(/\w+/g, (word) => pastTenses[word] ?? word)}`

/**
 * Says why nodes are excluded or impaired, in one line for each reason. A line names the first
 * node, and the others in parentheses.
 */
function explainExclusions(nodes: readonly Contender[]): string[] {
  const sorted = nodes.toSorted((a, b) => a.name.localeCompare(b.name))
  return [...Map.groupBy(sorted, describeExclusion)].map(([text, group]) => {
    const [first, ...others] = namesOf(group)
    return `${first} ${text}${others.length > 0 ? ` (also ${listOf(others)})` : ''}`
  })
}

/**
 * How long two claims must last before they are reported as a conflict. Two nodes may both claim an
 * address, until each has received the other's record.
 */
const settleMs = 5000

/** Reports every floating address. */
export const reportAddresses = (view: ClusterView, nowMs: number): AddressReport[] =>
  floatingAddressesOf(view.catalog).map((address) => reportAddress(view, address, nowMs))

/** Reports one floating address. */
export function reportAddress(
  view: ClusterView,
  address: FloatingAddress,
  nowMs: number,
): AddressReport {
  const election = elect(view, address)
  const holders = activeHolders(election)
  const [holder] = holders
  const { nodes, candidates } = election

  const Exclusions = explainExclusions(nodes.filter((node) => !candidates.includes(node)))
  const Impairments = explainExclusions(
    candidates.filter(({ isHung, closedPorts }) => isHung || closedPorts.length > 0),
  )
  const { Address, Constraints } = address
  const Candidates = namesOf(candidates)
  const Holders = namesOf(holders)
  const report = { Address, Constraints, Holders, Candidates, Exclusions, Impairments }
  if (holder === undefined) {
    return { ...report, Status: 'unheld', Reason: explainVacancy(election, Exclusions) }
  }

  const last = address.History?.at(-1)
  const change = last?.NodeID === holder.id ? last : undefined
  const held = { ...report, SinceMs: change?.SinceMs ?? holder.record?.sinceMs ?? nowMs }

  // Look for a conflict: several lasting claims, or another machine that responds.
  const lasting = holders.filter(({ record: { sinceMs = 0 } = {} }) => {
    return nowMs - sinceMs >= settleMs || isInFuture(sinceMs, nowMs)
  })
  const isApart = lasting.some(({ record }) => record?.isHolderSilent)
  const shared = `${listOf(namesOf(lasting))} each hold it${isApart ? ', and get no response from each other on the segment' : ''}`
  const conflict = lasting.length > 1 ? shared : findRival(election, holder)
  if (conflict !== null) return { ...held, Status: 'conflict', Reason: conflict }

  // A node that has just claimed the address misses the former holder, not itself.
  const verifier = candidates.find((it) => it.record?.isHolderSilent && !holders.includes(it))
  if (verifier === undefined) {
    const lastMove = change?.Reason ? `last move: ${change.Reason}` : ''
    return { ...held, Status: 'held', Reason: Impairments.join('; ') || lastMove }
  }
  const Reason = `${holder.name} holds it, but ${verifier.name} gets no response for it on its segment`
  return { ...held, Status: 'unconfirmed', Reason }
}

const hasCandidate = (view: ClusterView, address: FloatingAddress): boolean =>
  elect(view, address).nodes.some(({ exclusion }) => exclusion === null)

/**
 * Notes which addresses have a candidate, for a comparison after a change of the catalog. Call it
 * before the change, because the records of a view change in place.
 *
 * @returns A function that warns of each address whose last candidate the change has excluded.
 */
export function watchVacancies(before: ClusterView): (after: ClusterView) => string[] {
  const served = floatingAddressesOf(before.catalog).filter((it) => hasCandidate(before, it))
  return (after) =>
    served
      .filter((address) => !hasCandidate(after, address))
      .map((address) => {
        const reasons = explainExclusions(elect(after, address).nodes).join('; ')
        return `no node can hold floating address ${address.Address} now, so its clients are not served: ${reasons}`
      })
}

function explainVacancy({ holders, candidates }: Election, exclusions: readonly string[]): string {
  const [holder] = holders
  if (holder !== undefined) {
    return `meshd does not run on ${holder.name}, which keeps the address for at most 30 s without it`
  }
  const [next] = candidates
  return next === undefined ? exclusions.join('; ') : `${next.name} has not claimed it yet`
}

/**
 * Describes another machine that also has the holder's address, or returns null. A live node that
 * the holder has seen on the segment does not count, because that node's own record is more recent.
 */
function findRival({ nodes, holders }: Election, holder: Contender): string | null {
  const cutOff = holders.find((it) => it !== holder && it.record?.isCutOff)
  if (cutOff !== undefined) {
    return `${holder.name} holds it, but so does ${cutOff.name}, which is cut off from the segment and its router`
  }
  const mac = holder.record?.responder
  if (mac === undefined) return null
  const owner = nodes.find((it) => it.exclusion !== 'constraint' && it.record?.macs.includes(mac))
  if (owner?.liveness === 'alive' && owner.record?.problem !== 'own') return null
  return `${holder.name} holds it, but ${owner?.name ?? `the machine ${mac}`} also responds for it`
}
